using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Replication.Relays;

/// <summary>Why a relay refuses to send a table to another site. That site then retries, or tries another upstream.</summary>
public enum RelayRefusal
{
    /// <summary>
    /// The two sites disagree about the latest promotion, so they are in different epochs. Gossip will bring them into agreement.
    /// </summary>
    OtherEpoch,

    /// <summary>The relay has not finished its initial fetch of the table.</summary>
    InitialSyncPending,

    /// <summary>
    /// The relay's copy of the table is still in an earlier epoch, so it might contain writes that the current leader site lacks.
    /// </summary>
    BeforeEpoch,

    /// <summary>The relay's copy of the table has diverged from the site that the relay pulls from.</summary>
    Fenced,

    /// <summary>The relay's copy of the table is behind the requesting site's copy.</summary>
    Behind,
}

/// <param name="Epoch">The latest epoch recorded in the copy.</param>
/// <param name="HasDiverged">Whether the copy has diverged from the relay's upstream.</param>
public readonly record struct RelayedTable(SiteEpoch Epoch, bool IsInitialSyncDone, bool HasDiverged);

/// <summary>
/// Decides what a follower site may relay to other sites. Implements rules 1 to 3 of docs/design/replication.md#relays. Has no side
/// effects.
/// </summary>
public static class RelayRules
{
    /// <summary>Returns why the relay must not send a table's changes, snapshots and watermarks, or null if sending is allowed.</summary>
    /// <param name="latest">The latest epoch that the relay knows.</param>
    /// <param name="followedEpoch">The latest epoch that the requesting site knows.</param>
    /// <param name="hasHandedOver">
    /// Whether the relay is the previous leader site, and was replaced in a planned promotion. If so, all of its writes remain valid in
    /// epoch <paramref name="latest"/>.
    /// </param>
    public static RelayRefusal? GetRefusal(RelayedTable table, SiteEpoch latest, SiteEpoch followedEpoch, bool hasHandedOver)
    {
        if (followedEpoch > latest || (!hasHandedOver && (followedEpoch < latest || table.Epoch > latest)))
            return RelayRefusal.OtherEpoch;
        if (table.HasDiverged)
            return RelayRefusal.Fenced;
        if (!table.IsInitialSyncDone)
            return RelayRefusal.InitialSyncPending;
        if (table.Epoch < latest && !hasHandedOver)
            return RelayRefusal.BeforeEpoch;
        return null;
    }

    /// <summary>
    /// Whether a <c>LeaderBehind</c> or <c>Diverged</c> answer might only mean that the relay lags behind the requesting site. The relay
    /// must not send such an answer, because that site would treat it as a real conflict.
    /// </summary>
    /// <param name="epoch">The epoch of the relay's table, read before the change feed produced the answer.</param>
    public static bool MayBeRelayLag(FeedItem item, FeedPosition position, SiteEpoch epoch) => item switch
    {
        // The caller's revision is higher than the relay's. If the caller is also in an older epoch, it has diverged. Otherwise the relay
        // is just lagging.
        FeedItem.LeaderBehind => !(position.TableEpoch < epoch),
        FeedItem.Diverged { LeaderIncarnation: var local } => position.Incarnation is { } requested && requested.History == local.History
            && requested.Number > local.Number,
        _ => false,
    };
}
