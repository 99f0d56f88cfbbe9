using System.Collections.Immutable;
using System.Diagnostics;
using Regatta.Core;

namespace Regatta.Replication.Feed;

/// <summary>
/// One message in the stream of changes from the leader site to a follower site. Every message ends the stream, with two exceptions:
/// <see cref="Commands"/>, and <see cref="CaughtUp"/> if the follower asked to wait for new revisions.
/// </summary>
public closed record FeedItem
{
    /// <summary>
    /// Roughly how many bytes of changelog the leader site still has to send after this item. 0 if there are none, or if the size is
    /// unknown.
    /// </summary>
    public long BytesBehind { get; init; }

    /// <summary>The next changes, with one command per revision. The revisions are consecutive unless a history break skips some.</summary>
    public sealed record Commands(ImmutableArray<RevisionedCommand> Items) : FeedItem;

    /// <summary>
    /// Tells the follower that it has caught up with the changelog. If the follower asked to wait for new revisions, the stream stays open
    /// and may repeat this message. Otherwise the stream ends.
    /// </summary>
    public sealed record CaughtUp : FeedItem;

    /// <summary>Tells the follower to fetch a snapshot, typically because the next revision that it needs has been compacted.</summary>
    public sealed record UseSnapshot : FeedItem
    {
        /// <summary>Why this site cannot use the changes that it was sent. Null if the sender has asked for the snapshot.</summary>
        public string? Reason { get; init; }
    }

    /// <summary>The follower has revisions that the leader site does not have.</summary>
    public sealed record LeaderBehind : FeedItem;

    /// <summary>
    /// The follower's table has a different history from the leader site's. Either the table was recreated, or the two sites applied
    /// different changes up to the follower's revision.
    /// </summary>
    public sealed record Diverged(Incarnation LeaderIncarnation) : FeedItem;
}

/// <summary>A replicated command together with its revision at the leader site.</summary>
/// <param name="Command">
/// The command to apply. A Regatta leader site sends only the original command's effects, without compares and reads.
/// </param>
public readonly record struct RevisionedCommand(long Revision, TableCommand Command)
{
    /// <summary>The trace context of the client's write, or null if the write was not traced.</summary>
    public ActivityContext? Trace { get; init; }
}
