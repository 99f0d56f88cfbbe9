using Regatta.Core;

namespace Regatta.Replication.Feed;

/// <summary>
/// Where a follower site asks a table's change feed to start, with the data that lets the leader site detect a diverged history.
/// </summary>
/// <param name="Next">The first requested revision, 1 or more.</param>
/// <param name="Incarnation">
/// Identity of the follower's table, which changes when a table is recreated. Null: the follower runs Go Regatta; nothing is compared.
/// </param>
/// <param name="Chain">
/// The follower's chain hash (running hash of the table's history) at the revision before <paramref name="Next"/>; null: not compared.
/// Ignored if <paramref name="Incarnation"/> is null or <paramref name="Next"/> is 1.
/// </param>
public readonly record struct FeedPosition(long Next, Incarnation? Incarnation, ChainHash? Chain)
{
    /// <summary>The latest site epoch that the follower knows.</summary>
    public SiteEpoch FollowedEpoch { get; init; }

    /// <summary>The latest epoch that has begun in the follower's table; null: unknown.</summary>
    public SiteEpoch? TableEpoch { get; init; }
}
