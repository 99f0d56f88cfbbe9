using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <summary>An update takes O(log n), and a search takes O(log n) per match. Not thread-safe.</summary>
/// <remarks>
/// The tree is a treap ordered by range start. Each node stores the greatest range end in its subtree. See Cormen et al., Introduction to
/// Algorithms, "Interval trees".
/// </remarks>
internal sealed class IntervalTree<T>
    where T : class
{
    private readonly Random _priorityGenerator = new(0);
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

    public void FindContaining(ReadOnlySpan<byte> key, List<T> results) => FindContaining(_root, key, results);

    /// <param name="range">The range to add. It must not already be in the tree.</param>
    public void Add(in KeyRange range, T value)
    {
        (Node? before, Node? after) = Split(_root, range);
        _root = Join(Join(before, new Node(range, value, _priorityGenerator.Next()).SetChildren(null, null)), after);
    }

    public void Remove(in KeyRange range)
    {
        (Node? before, Node? after) = Split(_root, range);
        _root = Join(before, after);
    }

    public void Clear() => _root = null;

    private static IEnumerable<T> ValuesOf(Node? node) =>
        node is null ? [] : ValuesOf(node.Left).Append(node.Value).Concat(ValuesOf(node.Right));

    private static void FindContaining(Node? node, ReadOnlySpan<byte> key, List<T> results)
    {
        for (; node is not null && (node.MaxEnd is not { } end || key.SequenceCompareTo(end.Span) <= 0); node = node.Right)
        {
            FindContaining(node.Left, key, results);
            if (key.SequenceCompareTo(node.Range.Start.Span) < 0)
                return;
            if (node.Range.Contains(key))
                results.Add(node.Value);
        }
    }

    /// <summary>Splits a subtree into the nodes before and after a range. The node for exactly that range, if any, is dropped.</summary>
    private static (Node? Before, Node? After) Split(Node? node, in KeyRange range)
    {
        if (node is null || Compare(range, node.Range) is not (not 0 and var order))
            return (node?.Left, node?.Right);
        (Node? before, Node? after) = Split(order < 0 ? node.Left : node.Right, range);
        return order < 0 ? (before, node.SetChildren(after, node.Right)) : (node.SetChildren(node.Left, before), after);
    }

    private static Node? Join(Node? before, Node? after)
    {
        if (before is null || after is null)
            return before ?? after;
        if (before.Priority > after.Priority)
            return before.SetChildren(before.Left, Join(before.Right, after));
        return after.SetChildren(Join(before, after.Left), after.Right);
    }

    private static int Compare(in KeyRange first, in KeyRange second)
    {
        if (first.Start.Span.SequenceCompareTo(second.Start.Span) is not 0 and var byStart)
            return byStart;
        if (first.Kind != second.Kind)
            return (int)first.Kind - (int)second.Kind;
        return first.End.Span.SequenceCompareTo(second.End.Span);
    }

    /// <summary>A treap node, which holds one range and its value. Its priority is at least as high as that of its descendants.</summary>
    private sealed class Node(KeyRange range, T value, int priority)
    {
        public KeyRange Range => range;

        public T Value => value;

        public int Priority => priority;

        public Node? Left { get; private set; }

        public Node? Right { get; private set; }

        /// <summary>An upper bound on the keys in this subtree's ranges. Null if any of the ranges is unbounded.</summary>
        public ReadOnlyMemory<byte>? MaxEnd { get; private set; }

        public Node SetChildren(Node? left, Node? right)
        {
            (Left, Right, MaxEnd) = (left, right, null);
            if (range.Kind != KeyRangeKind.From)
                MaxEnd = range.IsSingle ? range.Start : range.End;
            ExtendMaxEnd(left);
            ExtendMaxEnd(right);
            return this;
        }

        private void ExtendMaxEnd(Node? child)
        {
            if (child is not null && MaxEnd is { } current
                && (child.MaxEnd is not { } end || end.Span.SequenceCompareTo(current.Span) > 0))
                MaxEnd = child.MaxEnd;
        }
    }
}
