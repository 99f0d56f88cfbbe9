using System.Collections.Immutable;
using System.Diagnostics;
using Regatta.Core;

namespace Regatta.Replication.Feed;

/// <summary>
/// One message of the change feed from the leader site to a follower site: commands or a status. Every kind ends the feed, except
/// <see cref="Commands"/> and, if the feed waits for new revisions, <see cref="End"/>.
/// </summary>
public abstract record FeedItem
{
    private FeedItem() { }

    /// <summary>Approximate bytes of changelog after this item at the leader site; 0: none or unknown.</summary>
    public long BytesBehind { get; init; }

    /// <summary>The next revisions, one command each. They are consecutive, except before a history break.</summary>
    public sealed record Commands(ImmutableArray<RevisedCommand> Items) : FeedItem;

    /// <summary>
    /// Marks the current end of the changelog: the follower has caught up. A feed that waits for new revisions stays open and may repeat
    /// this; any other feed ends here.
    /// </summary>
    public sealed record End : FeedItem;

    /// <summary>The next revision was compacted: a snapshot is needed.</summary>
    public sealed record UseSnapshot : FeedItem;

    /// <summary>The follower has revisions that the leader site does not have.</summary>
    public sealed record LeaderBehind : FeedItem;

    /// <summary>
    /// The follower's table has a different history: it is another incarnation (the table was recreated), or its chain hash (hash of all
    /// changes) differs at the follower's revision.
    /// </summary>
    /// <param name="Theirs">Incarnation of the leader site's table.</param>
    public sealed record Diverged(Incarnation Theirs) : FeedItem;
}

/// <summary>A replicated command together with its revision at the leader site.</summary>
/// <param name="Command">
/// The command to apply. A Regatta leader site sends only the original command's effects, without compares and reads.
/// </param>
public readonly record struct RevisedCommand(long Revision, TableCommand Command)
{
    /// <summary>The trace context of the client's write, or null if the write was not traced.</summary>
    public ActivityContext? Trace { get; init; }
}
