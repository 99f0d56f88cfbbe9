using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using static Regatta.Security.UntrustedText;

namespace Regatta.Server.Sites.Reports;

/// <summary>Makes another node's health report safe to keep, to show and to pass on. All methods are pure.</summary>
/// <remarks>A test walks the report's descriptor, and fails if a text or a list is missing here.</remarks>
internal static class ReportSanitizer
{
    private const int MaxHeapBytes = 2 << 20;

    // Upper bounds on the size of the objects, without the contents of their strings.
    private const int ReportBytes = 1536;
    private const int FeedbackBytes = 768;
    private const int ElementBytes = 208;
    private const int GroupBytes = 80;

    private static readonly MessageParser<SiteReport> KnownFields = SiteReport.Parser.WithDiscardUnknownFields(true);

    /// <summary>An upper bound on the memory of a stored report that has no unknown fields.</summary>
    public static long HeapBytes(SiteReport report)
    {
        long elements = report.Stalest.Count + report.WantedTables.Count + report.Positions.Count + report.Findings.Count
            + report.Authorities.Count + (report.Purges?.Remnants.Count ?? 0) + (report.Consent?.Relays.Count ?? 0)
            + (report.StandbyChecks?.Failures.Count ?? 0) + report.Feedback.Sum(static one => one.Rejections.Count + one.ReadRanges.Count);
        return ReportBytes + (2L * report.CalculateSize()) + (elements * ElementBytes)
            + report.Feedback.Sum(static one => FeedbackBytes + ((long)one.Groups.Count * GroupBytes));
    }

    /// <summary>Returns a copy without unknown fields, in which each text is one printable line.</summary>
    /// <returns>Null if the report is too large, or if a site's name is not printable.</returns>
    public static SiteReport? Sanitize(SiteReport received)
    {
        if (HeapBytes(received) > MaxHeapBytes || !IsName(received.Name) || received.Consent?.Relays.All(IsName) == false)
            return null;
        SiteReport report = KnownFields.ParseFrom(received.ToByteArray());
        report.Endpoint = Name(report.Endpoint);
        for (int index = 0; index < report.WantedTables.Count; index++)
            report.WantedTables[index] = Name(report.WantedTables[index]);
        foreach (HealthFinding one in report.Findings)
            (one.Message, one.Detail, one.Endpoint, one.Table) = (Line(one.Message), Line(one.Detail), Name(one.Endpoint), Name(one.Table));
        foreach (TablePosition position in report.Positions)
            position.Table = Name(position.Table);
        foreach (Remnant remnant in report.Purges?.Remnants ?? [])
            (remnant.Site, remnant.What, remnant.Table) = (Name(remnant.Site), Line(remnant.What), Name(remnant.Table));
        foreach (StandbyChecks.Types.Failure failure in report.StandbyChecks?.Failures ?? [])
            failure.Reason = Line(failure.Reason);
        foreach (FollowedTable table in report.Stalest)
        {
            table.Name = Name(table.Name);
            table.Following?.Reason = Line(table.Following.Reason);
        }

        foreach (TableFeedback feedback in report.Feedback)
        {
            if (feedback.Served is { } served)
                (served.Table, served.Source) = (Name(served.Table), Name(served.Source));
            foreach (Rejection rejection in feedback.Rejections.Append(feedback.Denied).OfType<Rejection>())
                (rejection.Application, rejection.Reason) = (Line(rejection.Application), Line(rejection.Reason));
        }

        return report;
    }

    private static string Name(string text) => Line(text, MaxNameLength);
}
