using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Health.Reports;

/// <summary>
/// Encodes health reports as deltas. A report keeps its version number (<c>Edition</c>) while only its age, staleness, backup age and lag
/// change. A receiver that already has that version gets just these fields, in a <see cref="ReportRenewal"/>. All methods are pure.
/// </summary>
internal static class ReportDeltas
{
    // Limits the lagging tables listed in a report, so that reports do not add to the load when all sites lag.
    private const int MaxListedStaleTables = 10;

    /// <summary>
    /// Encodes health reports, each with its age at <paramref name="now"/>. <c>editions</c> lists the report versions that the receiver
    /// already has. For those, a short update replaces the full report.
    /// </summary>
    public static ReportDelta Encode(IEnumerable<TimestampedReport> reports, IEnumerable<ulong> editions, TimeSpan now)
    {
        HashSet<ulong> knownEditions = [.. editions];
        ReportDelta delta = new();
        foreach (TimestampedReport stored in reports)
            delta.Add(stored, knownEditions.Contains(stored.Report.Edition), now);
        return delta;
    }

    public static IEnumerable<ulong> Editions(this IEnumerable<TimestampedReport> reports) =>
        reports.Select(static stored => stored.Report.Edition);

    /// <summary>Adds a health report to the delta, either in full or as an update of only its age, staleness, backup age and lag.</summary>
    /// <param name="isKnown">Whether the receiver already has the rest of the report, so that the update is enough.</param>
    /// <returns>The number of bytes added.</returns>
    public static int Add(this ReportDelta delta, TimestampedReport timestamped, bool isKnown, TimeSpan now)
    {
        if (isKnown && timestamped.Report.Edition != 0)
        {
            delta.Renewals.Add(RenewalOf(timestamped.Report, now - timestamped.CreatedAt));
            return delta.Renewals[^1].CalculateSize();
        }

        SiteReport full = HealthReportCache.WithAge(timestamped.Report, now - timestamped.CreatedAt);
        while (full.Stalest.Count > MaxListedStaleTables)
            full.Stalest.RemoveAt(full.Stalest.Count - 1);
        delta.Reports.Add(full);
        return full.CalculateSize();
    }

    /// <summary>True if the reports differ only in age, staleness, backup age and lag.</summary>
    public static bool CanSendAsDelta(SiteReport last, SiteReport next) => ApplyRenewal(last, RenewalOf(next, TimeSpan.Zero)).Equals(next);

    public static SiteReport ApplyRenewal(SiteReport report, ReportRenewal renewal)
    {
        SiteReport renewed = new(report) { AgeMs = renewal.AgeMs, BehindBytes = renewal.BehindBytes };
        if (report.HasStalenessMs)
            renewed.StalenessMs = renewal.StalenessMs;
        if (report.HasBackupAgeMs)
            renewed.BackupAgeMs = renewal.BackupAgeMs;
        return renewed;
    }

    private static ReportRenewal RenewalOf(SiteReport report, TimeSpan age)
    {
        ulong elapsedMs = Math.Max(report.AgeMs, (ulong)ReadFreshnessGate.CeilingMs(age)) - report.AgeMs;
        return new ReportRenewal
        {
            Site = report.Id,
            Edition = report.Edition,
            AgeMs = report.AgeMs + elapsedMs,
            StalenessMs = report.HasStalenessMs ? report.StalenessMs + elapsedMs : 0,
            BackupAgeMs = report.HasBackupAgeMs ? report.BackupAgeMs + elapsedMs : 0,
            BehindBytes = report.BehindBytes,
        };
    }
}
