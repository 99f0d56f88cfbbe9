using System.Collections.Immutable;

namespace Regatta.Replication.Relays;

/// <summary>The tables that one upstream could send to this node, and how stale they are. Tables are identified by Raft group id.</summary>
/// <param name="StalenessByGroup">
/// The staleness of each table that the upstream would send. The largest possible value, <see cref="UnknownStaleness"/>, stands for unknown
/// staleness.
/// </param>
public sealed record UpstreamOffer(IReadOnlyDictionary<long, TimeSpan> StalenessByGroup)
{
    public static readonly TimeSpan UnknownStaleness = TimeSpan.FromDays(1000);

    /// <summary>
    /// Offers no tables. Used when an upstream does not answer, or when pulling from it would create a replication cycle.
    /// </summary>
    public static readonly UpstreamOffer None = new(ImmutableDictionary<long, TimeSpan>.Empty);

    /// <summary>
    /// The tables that the upstream cannot send yet because it is still fetching them. If only these tables lag, a follower waits longer
    /// before it switches upstreams. An upstream whose own replication is not keeping up leaves this set empty.
    /// </summary>
    public IReadOnlySet<long> TablesStillSyncing { get; init; } = ImmutableHashSet<long>.Empty;

    /// <summary>Whether the node has a problem that another node of its site does not have, such as a disk that hangs.</summary>
    public bool IsImpaired { get; init; }

    public Uri? NodeUrl { get; init; }

    public TimeSpan Latency { get; init; }

    /// <summary>A table that is not offered counts as staler than any offered table.</summary>
    public TimeSpan StalenessOf(long table) => StalenessByGroup.GetValueOrDefault(table, 2 * UnknownStaleness);
}

/// <summary>A node at a relay or at the leader site that this node could pull from.</summary>
/// <param name="PreferenceRank">The order of preference, lowest first. All nodes of a site have the same rank.</param>
public sealed record UpstreamCandidate(int PreferenceRank, UpstreamOffer Offer);
