using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Replication.Relays;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Staleness;
using State = Regatta.Protocol.V1.Following.Types.State;

namespace Regatta.Server.Replication.Relays;

/// <summary>
/// Decides whether this node may send a table to another site, as the leader site or as a relay. The caller's rights are checked elsewhere.
/// Thread-safe; cheap enough for every message.
/// </summary>
internal sealed class ReplicationServeGate(
    SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, SiteFollower follower, ReplicationAdmin replication,
    ReadFreshnessGate freshness, ServerOptions options, TimeProvider time, ILogger<ReplicationServeGate> logger)
{
    private static readonly TimeSpan FencePollInterval = TimeSpan.FromSeconds(1);

    /// <summary>
    /// The tables that have diverged from the upstream, according to any node of this site. Maps each table's Raft group id to its revision
    /// when the divergence was found. Entries are kept even if the upstream becomes unreachable.
    /// </summary>
    private volatile ImmutableDictionary<long, long> _divergedRevisionByGroup = ImmutableDictionary<long, long>.Empty;

    /// <summary>
    /// The catalogue, wrapped as a table so that it can be replicated like one. It uses a name that no real table can have.
    /// </summary>
    public ServedTable Catalogue { get; } =
        new(LeaderSiteTables.CatalogueTableName, catalogue.Incarnation, catalogue.Group, options.RaftNodeId);

    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(PollPeersForDivergenceAsync, FencePollInterval, time, logger, cancellationToken);

    /// <summary>Returns why another site must not pull the table from this node now, or null if it may.</summary>
    /// <param name="followedEpoch">The latest epoch that the other site knows.</param>
    public RelayRefusal? GetRefusal(ServedTable table, SiteEpoch followedEpoch)
    {
        SiteEpoch latest = leadership.LatestEpoch;
        if (followedEpoch > latest || !catalogue.UpstreamKind.CanBeRelayed || leadership.Role == SiteRole.Recovered)
            return RelayRefusal.OtherEpoch;
        if (leadership.IsLeaderSite)
            return table == Catalogue || leadership.HasEnteredEpoch(table) ? null : RelayRefusal.BeforeEpoch;
        RelayedTable local =
            new(table.Group.Reader.Epoch, table.IsInitialSyncDone && served.HasCatalogue, IsFenced(table) || IsFenced(Catalogue));
        return RelayRules.GetRefusal(local, latest, followedEpoch, leadership.Role == SiteRole.HandedOver);
    }

    /// <summary>
    /// Whether sending <c>item</c> would make the calling site replace its table with an unverified snapshot from this relay.
    /// </summary>
    /// <remarks>
    /// The relay's copy might have diverged before a restart, and the calling site cannot detect that in a snapshot. So after a restart,
    /// the copy counts as unverified until it matches a freshness watermark from the leader site.
    /// </remarks>
    public bool IsUnverifiedSnapshot(ServedTable table, FeedItem item, FeedPosition position)
    {
        bool replacesTable = item is FeedItem.UseSnapshot && position.NextRevision > 1;
        if (!replacesTable || table == Catalogue)
            return false;
        return leadership.Role != SiteRole.HandedOver && !table.Freshness.IsHistoryVerified;
    }

    public ServerError ToError(RelayRefusal refusal, string table) => refusal switch
    {
        RelayRefusal.InitialSyncPending => ServerError.Unavailable(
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
        (_divergedRevisionByGroup.TryGetValue(table.Group.GroupId, out long revision) && revision == table.Group.Reader.Revision)
        || follower.GetStatus(table.Group.GroupId)?.State is PullState.Fenced or PullState.LeaderBehind;

    private async Task PollPeersForDivergenceAsync(CancellationToken cancellationToken)
    {
        // A table that has diverged from the leader site stops replicating, and so becomes stale. While all tables are fresh, we need not
        // ask the other nodes whether any has diverged.
        TimeSpan maxStaleness = FencePollInterval + (4 * options.ReplicationProbeInterval);
        if (_divergedRevisionByGroup.IsEmpty && (leadership.IsLeaderSite || !freshness.IsStalenessMeasurable
            || served.Snapshot.Tables.All(table => freshness.Staleness(table) <= maxStaleness)))
            return;
        ImmutableDictionary<long, long> next = _divergedRevisionByGroup.Clear();
        foreach (FollowedTable row in (await replication.GetSiteStatusAsync(cancellationToken)).Tables)
        {
            if ((row.Name == Catalogue.Name ? Catalogue : served.Snapshot.Find(row.Name)) is not { Group.GroupId: var group })
                continue;
            if (row.Following.State is State.Fenced or State.LeaderBehind)
                next = next.SetItem(group, (long)row.Revision);
            else if (row.Following.State != State.Following && _divergedRevisionByGroup.TryGetValue(group, out long revision))
                next = next.SetItem(group, revision);
        }

        _divergedRevisionByGroup = next;
    }
}
