using System.Collections;
using System.Numerics;
using System.Runtime.CompilerServices;

namespace Regatta.Client.Caching;

/// <summary>
/// An immutable map from strings to values: a hash array mapped trie (Bagwell, "Ideal Hash Trees", 2001). A lookup among a million keys
/// visits about five nodes, against twenty in <c>ImmutableDictionary</c>, and each visit can miss the processor's cache. Thread-safe.
/// </summary>
/// <remarks>Each level uses the next five bits of the hash, from the highest. Every branch leads to at least two hashes.</remarks>
internal sealed class HashTrie<TValue> : IEnumerable<KeyValuePair<string, TValue>>
    where TValue : struct
{
    private const int BitsPerLevel = 5;
    private const int MaxChildren = 1 << BitsPerLevel;

    private readonly IEqualityComparer<string> _comparer;
    private readonly Node _root;

    /// <summary>Creates an empty map.</summary>
    public HashTrie(IEqualityComparer<string> comparer) => _comparer = comparer;

    private HashTrie(IEqualityComparer<string> comparer, Node root, int count)
    {
        _comparer = comparer;
        _root = root;
        Count = count;
    }

    public int Count { get; }

    public bool ContainsKey(string key) => TryGetValue(key, out _);

    /// <summary>Allocates nothing.</summary>
    public bool TryGetValue(string key, out TValue value)
    {
        uint hash = (uint)_comparer.GetHashCode(key);
        Node node = _root;
        for (int level = 0; node.IsBranch; level++)
            node = node.GetChild(GetIndex(hash, level));
        for (Leaf? leaf = node.Leaves; leaf is not null; leaf = leaf.Next)
        {
            if (leaf.Hash == hash && _comparer.Equals(leaf.Key, key))
            {
                value = leaf.Value;
                return true;
            }
        }

        value = default;
        return false;
    }

    /// <summary>Returns a map with these changes. It copies each node on their paths once, and shares all others with this map.</summary>
    /// <param name="changes">Each key with its new value, or with null to remove it.</param>
    public HashTrie<TValue> With(Dictionary<string, TValue?> changes)
    {
        Edit[] edits = [.. changes.Select(change => new Edit((uint)_comparer.GetHashCode(change.Key), change.Key, change.Value))];
        // The edits under each node are then next to each other.
        Array.Sort(edits, static (left, right) => left.Hash.CompareTo(right.Hash));
        int count = Count;
        Node root = edits.Length == 0 ? _root : Update(_root, level: 0, edits, ref count);
        return new HashTrie<TValue>(_comparer, root, count);
    }

    public IEnumerator<KeyValuePair<string, TValue>> GetEnumerator()
    {
        Stack<Node> pending = new([_root]);
        while (pending.TryPop(out Node node))
        {
            for (Leaf? leaf = node.Leaves; leaf is not null; leaf = leaf.Next)
                yield return new KeyValuePair<string, TValue>(leaf.Key, leaf.Value);
            foreach (Node child in node.Children)
                pending.Push(child);
        }
    }

    IEnumerator IEnumerable.GetEnumerator() => GetEnumerator();

    private static int GetIndex(uint hash, int level) => (int)((hash << (level * BitsPerLevel)) >> (32 - BitsPerLevel));

    /// <summary>Whether the edits and the node's leaves all have the same hash, so that they need no branch.</summary>
    private static bool HaveOneHash(Node node, ReadOnlySpan<Edit> edits)
    {
        uint hash = edits[0].Hash;
        if (node.IsBranch || edits[^1].Hash != hash)
            return false;
        return node.Leaves is null || node.Leaves.Hash == hash;
    }

    /// <param name="edits">At least one, sorted by hash.</param>
    private Node Update(Node node, int level, ReadOnlySpan<Edit> edits, ref int count)
    {
        if (HaveOneHash(node, edits))
            return new Node(UpdateLeaves(node.Leaves, edits, ref count));

        ChildBuffer children = default;
        for (int index = 0; index < MaxChildren; index++)
            children[index] = node.GetChild(index);
        if (node.Leaves is { } leaves)
            children[GetIndex(leaves.Hash, level)] = node;

        while (!edits.IsEmpty)
        {
            int index = GetIndex(edits[0].Hash, level);
            int length = 1;
            while (length < edits.Length && GetIndex(edits[length].Hash, level) == index)
                length++;
            children[index] = Update(children[index], level + 1, edits[..length], ref count);
            edits = edits[length..];
        }

        return Node.Of(children);
    }

    private Leaf? UpdateLeaves(Leaf? leaves, ReadOnlySpan<Edit> edits, ref int count)
    {
        foreach (Edit edit in edits)
        {
            leaves = Remove(leaves, edit.Key, ref count);
            if (edit.Value is not { } value)
                continue;
            leaves = new Leaf(edit.Hash, edit.Key, value, leaves);
            count++;
        }

        return leaves;
    }

    private Leaf? Remove(Leaf? leaves, string key, ref int count)
    {
        if (leaves is null)
            return null;
        if (!_comparer.Equals(leaves.Key, key))
            return leaves with { Next = Remove(leaves.Next, key, ref count) };
        count--;
        return leaves.Next;
    }

    /// <summary>One key, and the next one with the same hash.</summary>
    private sealed record Leaf(uint Hash, string Key, TValue Value, Leaf? Next);

    private readonly record struct Edit(uint Hash, string Key, TValue? Value);

    /// <summary>A branch, the leaves of one hash, or nothing.</summary>
    private readonly struct Node
    {
        // Bit i is set if the branch has a child at index i. 0 if this is no branch.
        private readonly uint _bitmap;

        // For a branch, its existing children in order. Otherwise the first leaf, or null.
        private readonly object? _content;

        public Node(Leaf? leaves) => _content = leaves;

        private Node(uint bitmap, Node[] children)
        {
            _bitmap = bitmap;
            _content = children;
        }

        public bool IsBranch => _bitmap != 0;

        public Leaf? Leaves => IsBranch ? null : (Leaf?)_content;

        public Node[] Children => IsBranch ? (Node[])_content! : [];

        /// <param name="children">One for each index. Those that do not exist are the default.</param>
        public static Node Of(ReadOnlySpan<Node> children)
        {
            ChildBuffer existing = default;
            int count = 0;
            uint bitmap = 0;
            for (int index = 0; index < children.Length; index++)
            {
                if (children[index]._content is null)
                    continue;
                existing[count++] = children[index];
                bitmap |= 1u << index;
            }

            bool needsBranch = count > 1 || existing[0].IsBranch;
            return needsBranch ? new Node(bitmap, existing[..count].ToArray()) : existing[0];
        }

        public Node GetChild(int index)
        {
            uint bit = 1u << index;
            if ((_bitmap & bit) == 0)
                return default;
            return Children[BitOperations.PopCount(_bitmap & (bit - 1))];
        }
    }

    [InlineArray(MaxChildren)]
    private struct ChildBuffer
    {
        private Node _first;
    }
}
