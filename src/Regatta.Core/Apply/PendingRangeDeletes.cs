namespace Regatta.Core.Apply;

/// <summary>
/// Tracks the key ranges deleted by commands that have been applied but not yet written to the store. The ranges are disjoint and sorted.
/// </summary>
internal sealed class PendingRangeDeletes
{
    /// <summary>The deleted ranges in key order. Only the last range can be open-ended.</summary>
    private readonly List<KeyRange> _ranges = [];

    public bool IsEmpty => _ranges.Count == 0;

    /// <summary>Whether the key lies in a deleted range, even if a later command has put the key again.</summary>
    public bool Covers(ReadOnlySpan<byte> key) => Covers(key, out _);

    public bool Covers(ReadOnlySpan<byte> key, out KeyRange range)
    {
        int low = 0;
        int high = _ranges.Count;
        while (low < high)
        {
            int middle = (low + high) >>> 1;
            if (_ranges[middle].Start.Span.SequenceCompareTo(key) <= 0)
                low = middle + 1;
            else
                high = middle;
        }

        range = low > 0 ? _ranges[low - 1] : default;
        return low > 0 && range.Contains(key);
    }

    /// <summary>Adds a range, and merges it with any that it overlaps. The range must not be empty or a single key.</summary>
    public void Add(KeyRange range)
    {
        int first = LowerBound(range.Start.Span);
        int end = first;
        while (end < _ranges.Count && !EndsBefore(range, _ranges[end].Start.Span))
            end++;

        if (end > first)
        {
            range = range.Union(_ranges[first]).Union(_ranges[end - 1]);
            _ranges.RemoveRange(first, end - first);
        }

        _ranges.Insert(first, range);
    }

    public void Clear() => _ranges.Clear();

    private int LowerBound(ReadOnlySpan<byte> key)
    {
        int low = 0;
        int high = _ranges.Count;
        while (low < high)
        {
            int middle = (low + high) >>> 1;
            if (EndsBefore(_ranges[middle], key))
                low = middle + 1;
            else
                high = middle;
        }

        return low;
    }

    /// <summary>Whether the range's end is less than the key. False if they are equal, so that adjacent ranges get merged.</summary>
    private static bool EndsBefore(KeyRange range, ReadOnlySpan<byte> key) =>
        range.Kind == KeyRangeKind.Interval && range.End.Span.SequenceCompareTo(key) < 0;
}
