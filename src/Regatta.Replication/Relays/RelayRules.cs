using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Replication.Relays;

/// <summary>Why a follower site does not send a table to another site. The caller asks again, or asks another upstream.</summary>
public enum RelayRefusal
{
    /// <summary>The two sites follow different epochs. Gossip ends that.</summary>
    OtherEpoch,

    /// <summary>The relay has no complete state of the table.</summary>
    NotArrived,

    /// <summary>The relay's table lacks the beginning of the epoch, so it may have writes that the leader site lacks.</summary>
    BeforeEpoch,

    /// <summary>The relay's table differs from that of its own upstream.</summary>
    Fenced,

    /// <summary>The caller has more than the relay.</summary>
    Behind,
}

/// <summary>A relay's copy of a table.</summary>
/// <param name="Epoch">The latest epoch that has begun in it.</param>
public readonly record struct RelayedTable(SiteEpoch Epoch, bool HasArrived, bool IsFenced);

/// <summary>Decides what a follower site may send to other sites: rules 1 to 3 of docs/design/decisions/0054. Pure.</summary>
public static class RelayRules
{
    /// <summary>Why changes, snapshots and watermarks of a table may not be sent; null: they may.</summary>
    /// <param name="latest">The latest epoch that the relay knows.</param>
    /// <param name="followed">The latest epoch that the caller knows.</param>
    /// <param name="hasHandedOver">The relay began <paramref name="latest"/> for its successor, so all that it has written counts.</param>
    public static RelayRefusal? Refusal(RelayedTable table, SiteEpoch latest, SiteEpoch followed, bool hasHandedOver) =>
        followed > latest || (!hasHandedOver && (followed < latest || table.Epoch > latest)) ? RelayRefusal.OtherEpoch
        : table.IsFenced ? RelayRefusal.Fenced
        : !table.HasArrived ? RelayRefusal.NotArrived
        : table.Epoch < latest && !hasHandedOver ? RelayRefusal.BeforeEpoch
        : null;

    /// <summary>Whether an answer of the relay's feed may only mean that the relay lags. Such an answer must not be sent.</summary>
    /// <param name="epoch">That of the relay's table, read before the feed has answered.</param>
    public static bool IsBehind(FeedItem answer, FeedPosition caller, SiteEpoch epoch) => answer switch
    {
        // The epoch began below the caller's revision. If the caller's table lacks that, it has another history.
        FeedItem.LeaderBehind => !(caller.TableEpoch < epoch),
        FeedItem.Diverged { Theirs: var own } => caller.Incarnation is { } asked && asked.History == own.History
            && asked.Number > own.Number,
        _ => false,
    };
}
