using System.Diagnostics.Metrics;
using System.Text.Json;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Sites.FollowerSite;

namespace Regatta.Node.Metrics;

/// <summary>
/// A follower site's replication metrics (lag and state) for each table. Only the node that pulls a table from the leader site reports that
/// table, so it appears at most once per site. Computed when metrics are collected.
/// </summary>
internal sealed class FollowingMetrics
{
    public const string MeterName = "Regatta.Node.Following";

    /// <summary>The replication states. <c>regatta_replication_state</c> has one time series for each table and state.</summary>
    public static readonly Following.Types.State[] States =
        [.. Enum.GetValues<Following.Types.State>().Where(static state => state != Following.Types.State.Elsewhere)];

    private readonly Reading<FollowedTable[]> _tables;

    public FollowingMetrics(IMeterFactory meters, SiteFollowing following, TimeProvider time)
    {
        _tables = new Reading<FollowedTable[]>(
            () => [.. following.Local().Tables.Where(static table => table.Following.State != Following.Types.State.Elsewhere)], time);
        Meter meter = meters.Create(MeterName);
        Gauge("regatta_replication_index", "Revision of the table, at this node and at the leader site.", static table =>
        [
            new(Long(table.Revision), Label("role", "follower"), Name(table)),
            new(Long(table.Following.LeaderRevision), Label("role", "leader"), Name(table)),
        ]);
        Gauge("regatta_replication_behind_bytes", "Approximate size in bytes of the leader site's changes that have not reached this site.",
            static table => [new(Long(table.Following.BehindBytes), Name(table))]);
        Gauge("regatta_replication_state", "1 for the current replication state of the table, 0 for the others.", static table => States
            .Select(state => new Measurement<long>(state == table.Following.State ? 1 : 0,
                Label("state", JsonNamingPolicy.SnakeCaseLower.ConvertName(state.ToString())), Name(table))));

        void Gauge(string name, string help, Func<FollowedTable, IEnumerable<Measurement<long>>> read) =>
            meter.CreateObservableGauge(name, () => _tables.Latest.SelectMany(read), null, help);
    }

    /// <inheritdoc cref="Reading{T}.Renew"/>
    public void Renew() => _tables.Renew();

    private static long Long(ulong value) => (long)Math.Min(value, long.MaxValue);

    private static KeyValuePair<string, object?> Label(string name, string value) => new(name, value);

    private static KeyValuePair<string, object?> Name(FollowedTable table) => Label("table", table.Name);
}
