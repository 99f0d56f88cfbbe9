using System.Numerics;

namespace Regatta.Raft.Core;

/// <summary>A set of node ids, each from 1 to <see cref="MaxNodeId"/>.</summary>
public readonly record struct NodeSet(ulong Bits)
{
    public const int MaxNodeId = 63;

    public static NodeSet Empty => default;

    public int Count => BitOperations.PopCount(Bits);

    /// <exception cref="ArgumentOutOfRangeException">An id is not between 1 and <c>MaxNodeId</c>.</exception>
    public static NodeSet Of(params IEnumerable<int> nodes)
    {
        ArgumentNullException.ThrowIfNull(nodes);
        NodeSet set = default;
        foreach (int node in nodes)
            set = set.With(node);
        return set;
    }

    public bool Contains(int node) => node is >= 1 and <= MaxNodeId && (Bits & Bit(node)) != 0;

    /// <exception cref="ArgumentOutOfRangeException">The id is not between 1 and <c>MaxNodeId</c>.</exception>
    public NodeSet With(int node)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(node, 1);
        ArgumentOutOfRangeException.ThrowIfGreaterThan(node, MaxNodeId);
        return new(Bits | Bit(node));
    }

    public NodeSet Without(int node) => Contains(node) ? new(Bits & ~Bit(node)) : this;

    public NodeSet Union(NodeSet other) => new(Bits | other.Bits);

    public NodeSet Intersect(NodeSet other) => new(Bits & other.Bits);

    public NodeSet Except(NodeSet other) => new(Bits & ~other.Bits);

    public bool IsMajorityOf(NodeSet voters) => 2 * Intersect(voters).Count > voters.Count;

    /// <summary>Enumerates the node ids in ascending order.</summary>
    public Enumerator GetEnumerator() => new(Bits);

    public override string ToString()
    {
        List<int> nodes = [];
        foreach (int node in this)
            nodes.Add(node);
        return string.Join(' ', nodes);
    }

    private static ulong Bit(int node) => 1UL << node;

    public struct Enumerator(ulong remainingBits)
    {
        public int Current { get; private set; }

        public bool MoveNext()
        {
            if (remainingBits == 0)
                return false;
            Current = BitOperations.TrailingZeroCount(remainingBits);
            remainingBits &= remainingBits - 1;
            return true;
        }
    }
}
