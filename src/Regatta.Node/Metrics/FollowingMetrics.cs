using System.Diagnostics.Metrics;
using System.Text;
using System.Text.Json;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Server.FollowerSite;

namespace Regatta.Node.Metrics;

/// <summary>
/// Metrics of the tables that this node pulls from the leader site. Over all nodes of a site each table appears once, or not at all while
/// no node pulls it. Measured on request.
/// </summary>
internal sealed class FollowingMetrics : IDisposable
{
    private readonly Reading<FollowedTable[]> _tables;

    public FollowingMetrics(SiteFollowing following, TimeProvider time)
    {
        _tables = new Reading<FollowedTable[]>(
            () => [.. following.Local().Tables.Where(static table => table.Following.State != Following.Types.State.Elsewhere)], time);
        Meter = new Meter("Regatta.Node.Following", version: null, tags: null, scope: this);
        Gauge("regatta_replication_index", "Revision of the table, at this node and at the leader site.", static table =>
        [
            new(Long(table.Revision), Label("role", "follower"), Name(table)),
            new(Long(table.Following.LeaderRevision), Label("role", "leader"), Name(table)),
        ]);
        Gauge("regatta_replication_behind_bytes", "Approximate bytes of changes that the leader site has and this site lacks.",
            static table => [new(Long(table.Following.BehindBytes), Name(table))]);
        Gauge("regatta_replication_state", "1 for the current replication state of the table, 0 for the others.", static table => Enum
            .GetValues<Following.Types.State>()
            .Where(static state => state != Following.Types.State.Elsewhere)
            .Select(state => new Measurement<long>(state == table.Following.State ? 1 : 0,
                Label("state", JsonNamingPolicy.SnakeCaseLower.ConvertName(state.ToString())), Name(table))));

        void Gauge(string name, string help, Func<FollowedTable, IEnumerable<Measurement<long>>> read) =>
            Meter.CreateObservableGauge(name, () => _tables.Latest.SelectMany(read), null, help);
    }

    private Meter Meter { get; }

    /// <summary>The current values in Prometheus' text format; nothing at a leader site. Thread-safe.</summary>
    public void Write(StringBuilder text)
    {
        _tables.Renew();
        if (_tables.Latest.Length > 0)
            PrometheusText.Write(Meter, text);
    }

    public void Dispose() => Meter.Dispose();

    private static long Long(ulong value) => (long)Math.Min(value, long.MaxValue);

    private static KeyValuePair<string, object?> Label(string name, string value) => new(name, value);

    private static KeyValuePair<string, object?> Name(FollowedTable table) => Label("table", table.Name);
}
