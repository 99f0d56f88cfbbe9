using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using static Regatta.Security.UntrustedText;

namespace Regatta.Server.Health.Reports;

/// <summary>Makes another node's health report safe to keep, to show and to pass on. All methods are pure.</summary>
/// <remarks>A test walks the report's descriptor, and fails if a text or a list is missing here.</remarks>
internal static class ReportSanitizer
{
    private const int MaxHeapBytes = 2 << 20;

    // Upper bounds on the size of the objects, without the contents of their strings.
    private const int ReportOverheadBytes = 1536;
    private const int FeedbackOverheadBytes = 768;
    private const int ElementOverheadBytes = 208;
    private const int GroupOverheadBytes = 80;

    private static readonly MessageParser<SiteReport> KnownFieldsParser = SiteReport.Parser.WithDiscardUnknownFields(true);

    /// <summary>An upper bound on the memory of a stored report that has no unknown fields.</summary>
    public static long EstimateHeapBytes(SiteReport report)
    {
        long elementCount = report.Stalest.Count + report.WantedTables.Count + report.Positions.Count + report.Findings.Count
            + report.Authorities.Count + (report.Purges?.Remnants.Count ?? 0) + (report.Consent?.Relays.Count ?? 0)
            + (report.StandbyChecks?.Failures.Count ?? 0)
            + report.Feedback.Sum(static feedback => feedback.Rejections.Count + feedback.ReadRanges.Count);
        return ReportOverheadBytes + (2L * report.CalculateSize()) + (elementCount * ElementOverheadBytes)
            + report.Feedback.Sum(static feedback => FeedbackOverheadBytes + ((long)feedback.Groups.Count * GroupOverheadBytes));
    }

    /// <summary>Returns a copy without unknown fields, in which each text is one printable line.</summary>
    /// <returns>Null if the report is too large, or if a site's name is not printable.</returns>
    public static SiteReport? Sanitize(SiteReport received)
    {
        if (EstimateHeapBytes(received) > MaxHeapBytes || !IsSafeName(received.Name) || received.Consent?.Relays.All(IsSafeName) == false)
            return null;
        SiteReport report = KnownFieldsParser.ParseFrom(received.ToByteArray());
        report.Endpoint = SafeName(report.Endpoint);
        for (int index = 0; index < report.WantedTables.Count; index++)
            report.WantedTables[index] = SafeName(report.WantedTables[index]);
        foreach (HealthFinding finding in report.Findings)
            (finding.Message, finding.Detail, finding.Endpoint, finding.Table) =
                (SanitizeLine(finding.Message), SanitizeLine(finding.Detail), SafeName(finding.Endpoint), SafeName(finding.Table));
        foreach (TablePosition position in report.Positions)
            position.Table = SafeName(position.Table);
        foreach (Remnant remnant in report.Purges?.Remnants ?? [])
            (remnant.Site, remnant.What, remnant.Table) = (SafeName(remnant.Site), SanitizeLine(remnant.What), SafeName(remnant.Table));
        foreach (StandbyChecks.Types.Failure failure in report.StandbyChecks?.Failures ?? [])
            failure.Reason = SanitizeLine(failure.Reason);
        foreach (FollowedTable table in report.Stalest)
        {
            table.Name = SafeName(table.Name);
            table.Following?.Reason = SanitizeLine(table.Following.Reason);
        }

        foreach (TableFeedback feedback in report.Feedback)
        {
            if (feedback.Served is { } served)
                (served.Table, served.Source) = (SafeName(served.Table), SafeName(served.Source));
            foreach (Rejection rejection in feedback.Rejections.Append(feedback.Denied).OfType<Rejection>())
                (rejection.Application, rejection.Reason) = (SanitizeLine(rejection.Application), SanitizeLine(rejection.Reason));
        }

        return report;
    }

    private static string SafeName(string text) => SanitizeLine(text, MaxNameLength);
}
