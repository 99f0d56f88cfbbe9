using System.Collections.Immutable;

namespace Regatta.Core;

/// <summary>Spreads the leaders of Raft groups over a site's nodes. All nodes get the same result without asking each other.</summary>
public static class PreferredLeader
{
    // 2^64 divided by the golden ratio.
    private const ulong FibonacciMultiplier = 0x9E3779B97F4A7C15;

    /// <remarks>
    /// Group ids follow the catalogue's revisions, so they often rise in steps of three. A remainder would give all those groups to one
    /// node. Fibonacci hashing spreads any small step evenly.
    /// </remarks>
    /// <param name="nodeIds">All nodes of the site, in ascending order.</param>
    public static long Of(long groupId, ImmutableArray<long> nodeIds)
    {
        ulong hash = unchecked((ulong)groupId * FibonacciMultiplier);
        return nodeIds[(int)Math.BigMul(hash, (ulong)nodeIds.Length, out _)];
    }
}
