using System.Collections.Immutable;

namespace Regatta.Replication.Relays;

/// <summary>What a node would get from one upstream. Tables are named by their group ids.</summary>
/// <param name="Staleness">Of each table that the upstream would send, at most <see cref="Unknown"/>.</param>
public sealed record UpstreamOffer(IReadOnlyDictionary<long, TimeSpan> Staleness)
{
    /// <summary>The staleness of a table without a watermark.</summary>
    public static readonly TimeSpan Unknown = TimeSpan.FromDays(1000);

    /// <summary>The offer of an upstream that does not answer, or would close a cycle.</summary>
    public static readonly UpstreamOffer None = new(ImmutableDictionary<long, TimeSpan>.Empty);

    /// <summary>Tables that it is fetching from a working upstream of its own.</summary>
    public IReadOnlySet<long> Fetching { get; init; } = ImmutableHashSet<long>.Empty;

    /// <summary>A table that it would not send is staler than any other.</summary>
    public TimeSpan Of(long table) => Staleness.GetValueOrDefault(table, 2 * Unknown);
}

/// <summary>An upstream that a node could use.</summary>
/// <param name="Rank">The lowest is preferred. The nodes of one site have the same.</param>
public sealed record UpstreamCandidate(int Rank, UpstreamOffer Offer);
