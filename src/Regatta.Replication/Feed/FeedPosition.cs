using Regatta.Core;

namespace Regatta.Replication.Feed;

/// <summary>
/// Where a follower site asks a table's change feed to start, with the data that lets the leader site detect a diverged history.
/// </summary>
/// <param name="Next">The first requested revision, 1 or more.</param>
/// <param name="Incarnation">Null: the follower is Go Regatta, which has no incarnations; nothing is compared.</param>
/// <param name="Chain">
/// The chain hash at the revision before <paramref name="Next"/>; null: not compared. Not looked at without an
/// incarnation, nor before the first revision.
/// </param>
public readonly record struct FeedPosition(long Next, Incarnation? Incarnation, ChainHash? Chain);
