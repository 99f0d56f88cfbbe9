using Regatta.Core;

namespace Regatta.Replication.Feed;

/// <summary>
/// The position from which a follower site requests a table's changes. It also identifies the follower's history, so that the leader site
/// can detect divergence.
/// </summary>
/// <param name="NextRevision">The first requested revision, 1 or more.</param>
/// <param name="Incarnation">
/// The identity of the follower's table, which changes when a table is recreated. Null if the follower runs Go Regatta, in which case
/// histories are not compared.
/// </param>
/// <param name="Chain">
/// The running hash of the follower's changes before <paramref name="NextRevision"/>, or null to skip the hash check. Ignored if
/// <paramref name="Incarnation"/> is null or <paramref name="NextRevision"/> is 1.
/// </param>
public readonly record struct FeedPosition(long NextRevision, Incarnation? Incarnation, ChainHash? Chain)
{
    /// <summary>The latest epoch that the follower site knows of.</summary>
    public SiteEpoch FollowedEpoch { get; init; }

    /// <summary>The latest epoch recorded in the follower's copy of the table, or null if unknown.</summary>
    public SiteEpoch? TableEpoch { get; init; }
}
