using System.Diagnostics.Metrics;
using System.Text.Json;
using Regatta.Node.Startup;
using Regatta.Server.Access;
using Regatta.Server.Features.Backups;
using Regatta.Server.Features.Releases;
using Regatta.Server.Health;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Node.Metrics;

/// <summary>Metrics are computed only when they are collected. Those that Go Regatta also has use the same names.</summary>
internal sealed class NodeMetrics
{
    public const string MeterName = "Regatta.Node";

    private readonly TableMetrics _tables;

    /// <param name="backups">Null if this node has no scheduled backups.</param>
    public NodeMetrics(IMeterFactory meters, TableMetrics tables, ResourceMetrics resources, SiteLeadership leadership, WriteGate gate,
        NodeReadiness readiness, StalenessGauge staleness, NodeCertificates certificates, AccessPolicyCache access,
        SiteHealthQueries sites, NodeStallDetector progress, ClockSkewMonitor clocks,
        ReleaseHealthSummarizer? releases = null, BackupScheduler? backups = null)
    {
        _tables = tables;
        Meter meter = meters.Create(MeterName);
        tables.AddTo(meter);
        meter.CreateObservableGauge(StalenessGauge.Name, staleness.Measure, null, StalenessGauge.Description);
        meter.CreateObservableGauge(
            "regatta_ready", () => readiness.GetNotReadyReasons().Count == 0 ? 1 : 0, null, "1 if every table accepts writes.");
        meter.CreateObservableGauge("regatta_stalled", () => MeasureStalls(progress), null,
            "1 if the node cannot serve current data or take writes. The cause is disk, no_leader, cut_off or stale.");
        meter.CreateObservableGauge("regatta_unreachable_nodes", () => readiness.UnreachableNodeCount, null,
            "Number of nodes in the site that this node is not connected to.");
        meter.CreateObservableGauge(
            "regatta_site_leads", () => leadership.IsLeaderSite ? 1 : 0, null, "1 if this node believes that its site is the leader site.");
        meter.CreateObservableGauge("regatta_site_holds_writes", () => gate.IsLeaderSiteWriteBlocked ? 1 : 0, null,
            "1 if this node of the leader site refuses writes, because another site may have been promoted.");
        meter.CreateObservableGauge("regatta_site_epoch", () => leadership.LatestEpoch.Number, null,
            "Current site epoch. Increases whenever the leader site changes.");
        meter.CreateObservableGauge("regatta_clock_skew_seconds", () => clocks.LargestSkewSeconds, null,
            "Largest difference that this node has recently measured between its clock and that of a peer or its upstream.");
        SiteHealthGauge.Create(meter, sites, leadership);
        meter.CreateObservableGauge("regatta_revocations_pending", () => access.Policy.RevocationsDeferredForLockout.Length, null,
            "Number of tokens and access rules that were revoked at a former leader site but are still valid.");
        meter.CreateObservableGauge(
            "regatta_certificate_not_after_seconds",
            () => certificates.ExpiryByFile.Select(
                static entry =>
                    new Measurement<long>(entry.NotAfter.ToUnixTimeSeconds(), new KeyValuePair<string, object?>("file", entry.File))),
            null,
            "Earliest expiry time in a certificate or CA file that is in use, in seconds since the Unix epoch.");
        meter.CreateObservableGauge("regatta_token_expiry_seconds", () => MeasureTokenExpiries(access), null,
            "Earliest expiry time of a token without a successor, in seconds since the Unix epoch. The label used says whether its "
            + "identity has used a token at this node since the node started.");
        if (releases is not null)
            ReleaseGauges.AddTo(meter, releases);
        if (backups is not null)
            meter.CreateObservableGauge("regatta_backup_age_seconds", () => (long)backups.NewestBackupAge.TotalSeconds, null,
                "Age of the data in the newest scheduled backup in backup.storage, or the node's uptime if there is no backup.");
        resources.AddTo(meter);
    }

    /// <inheritdoc cref="ScrapeCache{T}.Refresh"/>
    public void Refresh() => _tables.RefreshStatuses();

    // Every identity can read the metrics, so they name no owner.
    private static IEnumerable<Measurement<long>> MeasureTokenExpiries(AccessPolicyCache access) => access.GetTokenExpiries()
        .DistinctBy(static token => token.IsUsed)
        .Select(static token => new Measurement<long>(
            token.ExpiresAt.ToUnixTimeSeconds(), new KeyValuePair<string, object?>("used", token.IsUsed ? "true" : "false")));

    private static IEnumerable<Measurement<int>> MeasureStalls(NodeStallDetector progress)
    {
        StallCause? first = progress.GetImpairments().FirstOrDefault()?.Cause;
        return Enum.GetValues<StallCause>().Select(cause => new Measurement<int>(
            cause == first ? 1 : 0,
            new KeyValuePair<string, object?>("cause", JsonNamingPolicy.SnakeCaseLower.ConvertName(cause.ToString()))));
    }
}
