using System.Diagnostics.Metrics;
using System.Text.Json;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Replication.FollowerSite;

namespace Regatta.Node.Metrics;

/// <summary>Only the node that pulls a table reports its replication metrics, so a table appears at most once per site.</summary>
internal sealed class ReplicationMetrics
{
    public const string MeterName = "Regatta.Node.Following";

    /// <summary>The replication states. <c>regatta_replication_state</c> has one time series for each table and state.</summary>
    public static readonly Following.Types.State[] States =
        [.. Enum.GetValues<Following.Types.State>().Where(static state => state != Following.Types.State.Elsewhere)];

    private readonly ScrapeCache<FollowedTable[]> _tables;

    public ReplicationMetrics(IMeterFactory meters, ReplicationAdmin replication, TimeProvider time)
    {
        _tables = new ScrapeCache<FollowedTable[]>(
            () => [.. replication.GetLocalStatus().Tables.Where(static table => table.Following.State != Following.Types.State.Elsewhere)],
            time);
        Meter meter = meters.Create(MeterName);
        Gauge("regatta_replication_index", "Revision of the table, at this node and at the leader site.", static table =>
        [
            new(ToInt64(table.Revision), Label("role", "follower"), TableLabel(table)),
            new(ToInt64(table.Following.LeaderRevision), Label("role", "leader"), TableLabel(table)),
        ]);
        Gauge("regatta_replication_behind_bytes", "Approximate size in bytes of the leader site's changes that have not reached this site.",
            static table => [new(ToInt64(table.Following.BehindBytes), TableLabel(table))]);
        Gauge("regatta_replication_state", "1 for the current replication state of the table, 0 for the others.", static table => States
            .Select(state => new Measurement<long>(state == table.Following.State ? 1 : 0,
                Label("state", JsonNamingPolicy.SnakeCaseLower.ConvertName(state.ToString())), TableLabel(table))));

        void Gauge(string name, string help, Func<FollowedTable, IEnumerable<Measurement<long>>> read) =>
            meter.CreateObservableGauge(name, () => _tables.Latest.SelectMany(read), null, help);
    }

    /// <inheritdoc cref="ScrapeCache{T}.Refresh"/>
    public void Refresh() => _tables.Refresh();

    private static long ToInt64(ulong value) => (long)Math.Min(value, long.MaxValue);

    private static KeyValuePair<string, object?> Label(string name, string value) => new(name, value);

    private static KeyValuePair<string, object?> TableLabel(FollowedTable table) => Label("table", table.Name);
}
