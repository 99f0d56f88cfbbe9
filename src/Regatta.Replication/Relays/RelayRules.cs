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
    NotArrived,

    /// <summary>
    /// The relay's table has not entered the current leader site's epoch, so it might have writes that the leader site lacks.
    /// </summary>
    BeforeEpoch,

    /// <summary>The relay's table differs from that of its own upstream.</summary>
    Fenced,

    /// <summary>The caller's copy of the table is ahead of the relay's.</summary>
    Behind,
}

/// <summary>The state of a relay's copy of a table.</summary>
/// <param name="Epoch">The latest epoch recorded in the copy. Each promotion of a site starts a new epoch.</param>
public readonly record struct RelayedTable(SiteEpoch Epoch, bool HasArrived, bool IsFenced);

/// <summary>Decides what a follower site may send to other sites: rules 1 to 3 of docs/design/decisions/0054. Pure.</summary>
public static class RelayRules
{
    /// <summary>Returns why the relay must not send a table's changes, snapshots and watermarks, or null if sending is allowed.</summary>
    /// <param name="latest">The latest epoch that the relay knows.</param>
    /// <param name="followed">The latest epoch that the caller knows.</param>
    /// <param name="hasHandedOver">
    /// The relay is the former leader site and started <paramref name="latest"/> in a planned handover, so all of its writes remain valid.
    /// </param>
    public static RelayRefusal? Refusal(RelayedTable table, SiteEpoch latest, SiteEpoch followed, bool hasHandedOver) =>
        followed > latest || (!hasHandedOver && (followed < latest || table.Epoch > latest)) ? RelayRefusal.OtherEpoch
        : table.IsFenced ? RelayRefusal.Fenced
        : !table.HasArrived ? RelayRefusal.NotArrived
        : table.Epoch < latest && !hasHandedOver ? RelayRefusal.BeforeEpoch
        : null;

    /// <summary>
    /// Whether an error from the relay's change feed could be caused merely by the relay's lag. Such an error must not be sent to the
    /// caller.
    /// </summary>
    /// <param name="epoch">The epoch of the relay's table, read before the feed produced the answer.</param>
    public static bool IsBehind(FeedItem answer, FeedPosition caller, SiteEpoch epoch) => answer switch
    {
        // The caller's revision is higher than the relay's. If the caller is also in an older epoch, it has diverged. Otherwise the relay
        // is just lagging.
        FeedItem.LeaderBehind => !(caller.TableEpoch < epoch),
        FeedItem.Diverged { Theirs: var own } => caller.Incarnation is { } asked && asked.History == own.History
            && asked.Number > own.Number,
        _ => false,
    };
}
