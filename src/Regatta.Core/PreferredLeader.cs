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
    public static long Of(long groupId, ImmutableArray<long> nodeIds) => Rank(groupId, nodeIds).First();

    /// <summary>Returns the preferred leader, and then the other nodes in an order that spreads the groups as evenly.</summary>
    public static IEnumerable<long> Rank(long groupId, ImmutableArray<long> nodeIds)
    {
        // A fraction of 2^64. The whole part of each product chooses a node, and the rest is the next fraction.
        ulong fraction = unchecked((ulong)groupId * FibonacciMultiplier);
        while (!nodeIds.IsEmpty)
        {
            int index = (int)Math.BigMul(fraction, (ulong)nodeIds.Length, out fraction);
            yield return nodeIds[index];
            nodeIds = nodeIds.RemoveAt(index);
        }
    }
}
