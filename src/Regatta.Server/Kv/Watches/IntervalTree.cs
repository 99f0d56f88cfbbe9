using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Maps key ranges to values, and finds the ranges that contain a key. An update takes O(log n), and a search takes O(log n) per match. Not
/// thread-safe.
/// </summary>
/// <remarks>
/// The tree is a treap ordered by range start. Each node stores the greatest range end in its subtree. See Cormen et al., Introduction to
/// Algorithms, "Interval trees".
/// </remarks>
internal sealed class IntervalTree<T>
    where T : class
{
    private readonly Random _priorities = new(0);
    private Node? _root;

    public bool IsEmpty => _root is null;

    /// <summary>All values, ordered by their key ranges.</summary>
    public IEnumerable<T> Values => ValuesOf(_root);

    /// <returns>The value stored for exactly this range, or null if there is none.</returns>
    public T? Find(in KeyRange range)
    {
        Node? node = _root;
        while (node is not null && Compare(range, node.Range) is not 0 and var order)
            node = order < 0 ? node.Left : node.Right;
        return node?.Value;
    }

    /// <summary>Finds all ranges that contain the key, and appends their values to <c>found</c>.</summary>
    public void FindContaining(ReadOnlySpan<byte> key, List<T> found) => FindContaining(_root, key, found);

    /// <param name="range">The range to add. It must not already be in the tree.</param>
    public void Add(in KeyRange range, T value)
    {
        (Node? before, Node? after) = Split(_root, range);
        _root = Join(Join(before, new Node(range, value, _priorities.Next()).With(null, null)), after);
    }

    public void Remove(in KeyRange range)
    {
        (Node? before, Node? after) = Split(_root, range);
        _root = Join(before, after);
    }

    public void Clear() => _root = null;

    private static IEnumerable<T> ValuesOf(Node? node) =>
        node is null ? [] : ValuesOf(node.Left).Append(node.Value).Concat(ValuesOf(node.Right));

    private static void FindContaining(Node? node, ReadOnlySpan<byte> key, List<T> found)
    {
        for (; node is not null && (node.GreatestEnd is not { } end || key.SequenceCompareTo(end.Span) <= 0); node = node.Right)
        {
            FindContaining(node.Left, key, found);
            if (key.SequenceCompareTo(node.Range.Start.Span) < 0)
                return;
            if (node.Range.Contains(key))
                found.Add(node.Value);
        }
    }

    /// <summary>Splits a subtree into the nodes before and after a range. The node for exactly that range, if any, is dropped.</summary>
    private static (Node? Before, Node? After) Split(Node? node, in KeyRange range)
    {
        if (node is null || Compare(range, node.Range) is not (not 0 and var order))
            return (node?.Left, node?.Right);
        (Node? before, Node? after) = Split(order < 0 ? node.Left : node.Right, range);
        return order < 0 ? (before, node.With(after, node.Right)) : (node.With(node.Left, before), after);
    }

    private static Node? Join(Node? before, Node? after) => before is null || after is null ? before ?? after
        : before.Priority > after.Priority ? before.With(before.Left, Join(before.Right, after))
        : after.With(Join(before, after.Left), after.Right);

    private static int Compare(in KeyRange one, in KeyRange other) =>
        one.Start.Span.SequenceCompareTo(other.Start.Span) is not 0 and var byStart ? byStart
        : one.Kind != other.Kind ? (int)one.Kind - (int)other.Kind
        : one.End.Span.SequenceCompareTo(other.End.Span);

    /// <summary>A treap node, which holds one range and its value. Its priority is at least as high as that of its descendants.</summary>
    private sealed class Node(KeyRange range, T value, int priority)
    {
        public KeyRange Range => range;

        public T Value => value;

        public int Priority => priority;

        public Node? Left { get; private set; }

        public Node? Right { get; private set; }

        /// <summary>An upper bound on the keys in this subtree's ranges. Null if any of the ranges is unbounded.</summary>
        public ReadOnlyMemory<byte>? GreatestEnd { get; private set; }

        public Node With(Node? left, Node? right)
        {
            (Left, Right, GreatestEnd) = (left, right, null);
            if (range.Kind != KeyRangeKind.From)
                GreatestEnd = range.IsSingle ? range.Start : range.End;
            Cover(left);
            Cover(right);
            return this;
        }

        private void Cover(Node? child)
        {
            if (child is not null && GreatestEnd is { } own
                && (child.GreatestEnd is not { } end || end.Span.SequenceCompareTo(own.Span) > 0))
                GreatestEnd = child.GreatestEnd;
        }
    }
}
