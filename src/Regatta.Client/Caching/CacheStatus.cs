namespace Regatta.Client.Caching;

/// <summary>
/// Whether a cache follows its table. In every state, it serves its last good snapshot and keeps trying. If several states apply, the last
/// one in this list is reported.
/// </summary>
public enum CacheState
{
    /// <summary>The cache follows the table.</summary>
    Current,

    /// <summary>The cache follows the table, but cannot write its snapshot file.</summary>
    FileNotWritten,

    /// <summary>The snapshot might be older than the limit on staleness, for example because the site is cut off.</summary>
    Stale,

    /// <summary>No node answers, or the nodes refuse the cache's calls.</summary>
    Disconnected,

    /// <summary>The latest revision has a value that does not parse, or fails validation.</summary>
    Rejected,

    /// <summary>The latest revision exceeds the limit on the cache's size.</summary>
    TooLarge,

    /// <summary>
    /// The node belongs to another deployment than the snapshot, and has not restored the table from a backup of the snapshot's deployment.
    /// </summary>
    OtherDeployment,
}

/// <summary>The status of a cache at one moment.</summary>
/// <param name="Revision">The revision of the snapshot that readers get; 0 if there is none yet.</param>
/// <param name="Staleness">
/// An upper bound on the snapshot's age: it includes every write that any site acknowledged longer ago than this. Null if unknown. The
/// cache asks its node every five seconds, so the bound can be that much too high.
/// </param>
/// <param name="Problem">What is wrong; null if the state is <see cref="CacheState.Current"/>.</param>
public sealed record CacheStatus(string Table, string Prefix, CacheState State, long Revision, TimeSpan? Staleness, string? Problem);
