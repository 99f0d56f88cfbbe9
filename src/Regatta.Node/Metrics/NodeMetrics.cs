using System.Diagnostics.Metrics;
using System.Globalization;
using System.Text.Json;
using Regatta.Api.Transport;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Operations.Backups;
using Regatta.Server.Operations.Health;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Releases;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Reports;
using Regatta.Server.Sites.Staleness;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Tables;
using Regatta.Tables.Disks;

namespace Regatta.Node.Metrics;

/// <summary>
/// Defines the node's metrics. They are computed only when /metrics or OpenTelemetry collects them, and cost nothing in between. Metrics
/// that Go Regatta also has use the same names.
/// </summary>
internal sealed class NodeMetrics
{
    public const string MeterName = "Regatta.Node";

    private readonly ServedTables _served;
    private readonly Reading<(ServedTable Table, GroupStatus Status)[]> _statuses;

    /// <param name="backups">Null if this node has no scheduled backups.</param>
    public NodeMetrics(IMeterFactory meters, ServedTables served, SiteLeadership leadership, WriteGate gate, Readiness readiness,
        StalenessGauge staleness, LocalReads reads, ClientConnections clients, NodeCertificates certificates, NodeOptions options,
        TimeProvider time, AccessControl access, ReleaseHealth releases, SiteReports sites, QuotaMetrics quotas, NodeProgress progress,
        TableRepairs repairs, ClockSkew clocks, NodeDirectory directory, BackupSchedule? backups = null)
    {
        _served = served;
        _statuses = new Reading<(ServedTable Table, GroupStatus Status)[]>(() => [.. Statuses()], time);
        Meter meter = meters.Create(MeterName);
        Gauge("regatta_applied_index", "Raft index of the last applied entry.", status => status.Applied.Index);
        Gauge("regatta_commit_index", "Raft index of the last committed entry.", status => status.CommitIndex);
        Gauge("regatta_durable_index", "Raft index of the last entry flushed to the table's files.", status => status.FlushedIndex);
        Gauge("regatta_term", "Raft term of the table.", status => status.Term);
        Gauge("regatta_has_leader", "1 if the table has a leader.", status => status.LeaderNodeId == 0 ? 0 : 1);
        Gauge("regatta_table_revision", "Revision of the table.", status => status.Applied.Revision);
        Gauge("regatta_table_oldest_revision", "Oldest revision in the table's changelog, or 0 if the changelog is empty.", status =>
            status.OldestRevision);
        Gauge("regatta_table_storage_disk_usage_bytes",
            "Size of the table's files and write buffers in bytes.", status => status.StoreBytes);
        Gauge("regatta_table_log_bytes", "Size of the table's Raft log in bytes.", status => status.LogBytes);
        quotas.AddTo(meter);
        meter.CreateObservableGauge(
            "regatta_table_withheld",
            () => _statuses.Latest.Select(static one => Measure(one.Table, one.Table.Group.Withheld is null ? 0 : 1)),
            null,
            "1 if this node is not serving the table because its state differs from the leader's or has not been checked since startup.");
        meter.CreateObservableGauge(
            "regatta_table_missing",
            () => _statuses.Latest.Select(static one => Measure(one.Table, one.Table.HasArrived ? 0 : 1)),
            null,
            "1 if this node has not finished fetching the table, either for the first time or after a restore.");
        meter.CreateObservableGauge(StalenessGauge.Name, staleness.Measure, null, StalenessGauge.Description);
        meter.CreateObservableGauge(
            "regatta_ready", () => readiness.Reasons().Count == 0 ? 1 : 0, null, "1 if every table accepts writes.");
        meter.CreateObservableGauge("regatta_stalled", () => Stalls(progress), null,
            "1 if the node cannot serve current data or take writes. The cause is disk, no_leader, cut_off or stale.");
        meter.CreateObservableGauge("regatta_unreachable_nodes", () => readiness.UnreachableNodes, null,
            "Number of nodes in the site that this node is not connected to.");
        meter.CreateObservableGauge(
            "regatta_site_leads", () => leadership.Leads ? 1 : 0, null, "1 if this node believes that its site is the leader site.");
        meter.CreateObservableGauge("regatta_site_holds_writes", () => gate.IsHoldingWrites ? 1 : 0, null,
            "1 if this node of the leader site refuses writes, because another site may have been promoted.");
        meter.CreateObservableGauge("regatta_site_epoch", () => leadership.Latest.Number, null,
            "Current site epoch. Increases whenever the leader site changes.");
        meter.CreateObservableGauge("regatta_clock_skew_seconds", () => clocks.LargestSeconds, null,
            "Largest difference that this node has recently measured between its clock and that of a peer or its upstream.");
        SiteGauge.Create(meter, sites, leadership);
        meter.CreateObservableGauge("regatta_revocations_pending", () => access.Policy.PendingRevocations.Length, null,
            "Number of tokens and access rules that were revoked at a former leader site but are still valid.");
        meter.CreateObservableGauge("regatta_tables", () => served.Snapshot.Tables.Count, null, "Tables served.");
        meter.CreateObservableGauge("regatta_tables_damaged", () => repairs.DamagedCount, null, "Tables that wait for a repair.");
        meter.CreateObservableGauge("regatta_tables_faulty", () => served.Snapshot.Faults.Count, null, "Tables that cannot be opened.");
        meter.CreateObservableGauge("regatta_recent_repairs", () => directory.Repairs.Recent(time.GetUtcNow()).Count, null,
            "Repairs of damaged files on this node within the last day, up to 32.");
        meter.CreateObservableGauge("regatta_iterations", () => reads.Iterations.Taken, null, "Streamed ranges in progress.");
        meter.CreateObservableGauge(
            "regatta_disk_low",
            () => readiness.Disks.Select(static disk =>
                new Measurement<int>(disk.Level == DiskLevel.Normal ? 0 : 1, new KeyValuePair<string, object?>("node", disk.NodeId))),
            null,
            "1 if the given node's free disk space is below disk.low-water-bytes, as far as this node knows.");
        meter.CreateObservableGauge("regatta_client_connections", () => clients.Count, null, "Open client connections.");
        meter.CreateObservableGauge(
            "regatta_call_bytes", () => clients.Held, null, "Memory used by client calls. Limited by limits.max-call-bytes.");
        meter.CreateObservableGauge(
            "regatta_certificate_not_after_seconds",
            () => certificates.Expiry.Select(
                static one => new Measurement<long>(one.NotAfter.ToUnixTimeSeconds(), new KeyValuePair<string, object?>("file", one.File))),
            null,
            "Earliest expiry time in a certificate or CA file that is in use, in seconds since the Unix epoch.");
        ReleaseGauges.AddTo(meter, releases);
        if (backups is not null)
            meter.CreateObservableGauge("regatta_backup_age_seconds", () => (long)backups.Age.TotalSeconds, null,
                "Age of the data in the newest scheduled backup in backup.storage, or the node's uptime if there is no backup.");
        meter.CreateObservableGauge("regatta_disk_free_bytes", () => FreeSpace.BytesAvailable(options.DataDirectory), null,
            "Free bytes on the file system of the data directory.");
        ProcessMetrics.AddTo(meter);

        void Gauge(string name, string help, Func<GroupStatus, long> read) =>
            meter.CreateObservableGauge(name, () => _statuses.Latest.Select(one => Measure(one.Table, read(one.Status))), null, help);
    }

    /// <inheritdoc cref="Reading{T}.Renew"/>
    public void Renew() => _statuses.Renew();

    private static IEnumerable<Measurement<int>> Stalls(NodeProgress progress)
    {
        StallCause? first = progress.Impairments().FirstOrDefault()?.Cause;
        return Enum.GetValues<StallCause>().Select(cause => new Measurement<int>(
            cause == first ? 1 : 0,
            new KeyValuePair<string, object?>("cause", JsonNamingPolicy.SnakeCaseLower.ConvertName(cause.ToString()))));
    }

    private IEnumerable<(ServedTable, GroupStatus)> Statuses() =>
        _served.Snapshot.Tables.Select(static table => (table, table.Group.Status));

    private static Measurement<long> Measure(ServedTable table, long value) => new(
        value,
        new("table", table.Name),
        new("shard_id", table.Group.GroupId.ToString(CultureInfo.InvariantCulture)));
}
