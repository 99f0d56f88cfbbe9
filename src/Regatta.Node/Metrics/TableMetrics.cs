using System.Diagnostics.Metrics;
using System.Globalization;
using Regatta.Server.Catalogue;
using Regatta.Server.Operations.Repairs;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;

namespace Regatta.Node.Metrics;

internal sealed class TableMetrics(
    ServedTables served, TableRepairs repairs, NodeDirectory directory, TimeProvider time, QuotaMetrics? quotas = null)
{
    private readonly ScrapeCache<(ServedTable Table, GroupStatus Status)[]> _statuses =
        new(() => [.. served.Snapshot.Tables.Select(static table => (table, table.Group.Status))], time);

    public void AddTo(Meter meter)
    {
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
        quotas?.AddTo(meter);
        meter.CreateObservableGauge(
            "regatta_table_withheld",
            () => _statuses.Latest.Select(static entry => Measure(entry.Table, entry.Table.Group.UnavailableReason is null ? 0 : 1)),
            null,
            "1 if this node is not serving the table because its state differs from the leader's or has not been checked since startup.");
        meter.CreateObservableGauge(
            "regatta_table_missing",
            () => _statuses.Latest.Select(static entry => Measure(entry.Table, entry.Table.IsInitialSyncDone ? 0 : 1)),
            null,
            "1 if this node has not finished fetching the table, either for the first time or after a restore.");
        meter.CreateObservableGauge(
            "regatta_table_leases",
            () => served.Snapshot.Tables.Select(static table => Measure(table, table.Group.Reader.LeaseCount)),
            null,
            "Leases of the table. A follower site counts only those with keys.");
        meter.CreateObservableGauge("regatta_tables", () => served.Snapshot.Tables.Count, null, "Tables served.");
        meter.CreateObservableGauge("regatta_tables_damaged", () => repairs.DamagedCount, null, "Tables that wait for a repair.");
        meter.CreateObservableGauge("regatta_tables_faulty", () => served.Snapshot.Faults.Count, null, "Tables that cannot be opened.");
        meter.CreateObservableGauge("regatta_recent_repairs", () => directory.Repairs.GetRecent(time.GetUtcNow()).Count, null,
            "Repairs of damaged files on this node within the last day, up to 32.");

        void Gauge(string name, string help, Func<GroupStatus, long> read) =>
            meter.CreateObservableGauge(name, () => _statuses.Latest.Select(entry => Measure(entry.Table, read(entry.Status))), null, help);
    }

    /// <inheritdoc cref="ScrapeCache{T}.Refresh"/>
    public void RefreshStatuses() => _statuses.Refresh();

    private static Measurement<long> Measure(ServedTable table, long value) => new(
        value,
        new("table", table.Name),
        new("shard_id", table.Group.GroupId.ToString(CultureInfo.InvariantCulture)));
}
