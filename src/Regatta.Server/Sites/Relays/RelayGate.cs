using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Replication.Relays;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Staleness;
using State = Regatta.Protocol.V1.Following.Types.State;

namespace Regatta.Server.Sites.Relays;

/// <summary>
/// Decides whether this node may send a table to another site, as the leader site or as a relay. The caller's rights are checked elsewhere.
/// Thread-safe; cheap enough for every message.
/// </summary>
internal sealed class RelayGate(
    SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, SiteFollower follower, SiteFollowing following,
    Freshness freshness, ServerOptions options, TimeProvider time, ILogger<RelayGate> logger)
{
    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);

    /// <summary>
    /// The tables that have diverged from the upstream, according to any node of this site. Maps each table's Raft group id to its revision
    /// when the divergence was found. Entries are kept even if the upstream becomes unreachable.
    /// </summary>
    private volatile ImmutableDictionary<long, long> _fencedAt = ImmutableDictionary<long, long>.Empty;

    /// <summary>
    /// The catalogue, wrapped as a table so that it can be replicated like one. It uses a name that no real table can have.
    /// </summary>
    public ServedTable Catalogue { get; } = new(LeaderSiteTables.Catalogue, catalogue.Incarnation, catalogue.Group, options.RaftNodeId);

    /// <summary>Polls this site's nodes for fenced tables (those that have diverged from the upstream) until cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) => WorkLoop.RunAsync(LookAsync, Interval, time, logger, cancellationToken);

    /// <summary>Returns why another site must not pull the table from this node now, or null if it may.</summary>
    /// <param name="followed">The latest epoch that the other site knows.</param>
    public RelayRefusal? Refusal(ServedTable table, SiteEpoch followed)
    {
        SiteEpoch latest = leadership.Latest;
        if (followed > latest || catalogue.FollowsGoRegatta || leadership.Role == SiteRole.Recovered)
            return RelayRefusal.OtherEpoch;
        if (leadership.Leads)
            return table == Catalogue || leadership.HasBegun(table) ? null : RelayRefusal.BeforeEpoch;
        RelayedTable own = new(table.Group.Reader.Epoch, table.HasArrived && served.HasCatalogue, IsFenced(table) || IsFenced(Catalogue));
        return RelayRules.Refusal(own, latest, followed, leadership.Role == SiteRole.HandedOver);
    }

    /// <summary>
    /// Whether sending <c>answer</c> would make the calling site replace its table with an unverified snapshot from this relay.
    /// </summary>
    /// <remarks>
    /// The relay's copy might have diverged before a restart, and the calling site cannot detect that in a snapshot. So after a restart,
    /// the copy counts as unverified until it matches a freshness watermark from the leader site.
    /// </remarks>
    public bool IsUnconfirmed(ServedTable table, FeedItem answer, FeedPosition caller) =>
        answer is FeedItem.UseSnapshot && caller.Next > 1 && table != Catalogue && leadership.Role != SiteRole.HandedOver
        && !table.Freshness.HasMatched;

    /// <summary>Converts a refusal to the error that the calling site receives.</summary>
    public ServerError Explain(RelayRefusal refusal, string table) => refusal switch
    {
        RelayRefusal.NotArrived => ServerError.Unavailable(
            $"the relay '{options.ClusterName}' does not have a complete copy of table '{table}'; "
            + "if this persists, run `regatta status` at the relay"),
        RelayRefusal.Fenced => ServerError.Unavailable(
            $"the relay '{options.ClusterName}' has stopped replicating table '{table}', "
            + "because its copy conflicts with the leader site's (the table is fenced); run `regatta status` at the relay"),
        RelayRefusal.Behind => ServerError.Unavailable(
            $"the relay '{options.ClusterName}' has an older copy of table '{table}' than this site, "
                + "or has not yet confirmed that its copy matches the leader site's; wait for the relay to catch up"),
        _ => ServerError.NotLeaderSite,
    };

    private bool IsFenced(ServedTable table) =>
        (_fencedAt.TryGetValue(table.Group.GroupId, out long revision) && revision == table.Group.Reader.Revision)
        || follower.Status(table.Group.GroupId)?.State is PullState.Fenced or PullState.LeaderBehind;

    private async Task LookAsync(CancellationToken cancellationToken)
    {
        // A table that has diverged from the leader site stops replicating, and so becomes stale. While all tables are fresh, we need not
        // ask the other nodes whether any has diverged.
        TimeSpan fresh = Interval + (4 * options.ReplicationProbeInterval);
        if (_fencedAt.IsEmpty && (leadership.Leads || !freshness.IsKnown
            || served.Snapshot.Tables.All(table => freshness.Staleness(table) <= fresh)))
            return;
        ImmutableDictionary<long, long> next = _fencedAt.Clear();
        foreach (FollowedTable row in (await following.AllAsync(cancellationToken)).Tables)
        {
            if ((row.Name == Catalogue.Name ? Catalogue : served.Snapshot.Find(row.Name)) is not { Group.GroupId: var group })
                continue;
            if (row.Following.State is State.Fenced or State.LeaderBehind)
                next = next.SetItem(group, (long)row.Revision);
            else if (row.Following.State != State.Following && _fencedAt.TryGetValue(group, out long revision))
                next = next.SetItem(group, revision);
        }

        _fencedAt = next;
    }
}
