using System.Collections.Immutable;
using System.Diagnostics;
using Regatta.Core;

namespace Regatta.Replication.Feed;

/// <summary>
/// The next item of a change feed. The feed ends after every item except <see cref="Commands"/> and, if it follows, <see cref="End"/>.
/// </summary>
public abstract record FeedItem
{
    private FeedItem() { }

    /// <summary>Approximate bytes of changelog after this item at the leader site; 0: none or unknown.</summary>
    public long BytesBehind { get; init; }

    /// <summary>The next revisions, one command each, without a gap.</summary>
    public sealed record Commands(ImmutableArray<RevisedCommand> Items) : FeedItem;

    /// <summary>The newest revision was reached. A follower that waits gets this once, and then periodically while idle.</summary>
    public sealed record End : FeedItem;

    /// <summary>The next revision was compacted: a snapshot is needed.</summary>
    public sealed record UseSnapshot : FeedItem;

    /// <summary>The follower has revisions that the leader site does not have.</summary>
    public sealed record LeaderBehind : FeedItem;

    /// <summary>The follower's history is not this table's: another incarnation, or another chain hash at its revision.</summary>
    /// <param name="Theirs">Incarnation of the leader site's table.</param>
    public sealed record Diverged(Incarnation Theirs) : FeedItem;
}

/// <param name="Command">From a Regatta leader site these are the effects of the original command: no compares, no reads.</param>
public readonly record struct RevisedCommand(long Revision, TableCommand Command)
{
    /// <summary>Its client's trace; null: there is none.</summary>
    public ActivityContext? Trace { get; init; }
}
