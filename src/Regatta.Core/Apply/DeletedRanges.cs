namespace Regatta.Core.Apply;

/// <summary>
/// Tracks the key ranges deleted by commands that have been applied but not yet written to the store. The ranges are disjoint and sorted. A
/// range delete is stored as one range, no matter how many keys it removes.
/// </summary>
internal sealed class DeletedRanges
{
    /// <summary>The deleted ranges in key order. Only the last range can be open-ended.</summary>
    private readonly List<KeyRange> _ranges = [];

    public bool IsEmpty => _ranges.Count == 0;

    /// <summary>Whether the key lies in a deleted range, even if a later command has put the key again.</summary>
    public bool Covers(ReadOnlySpan<byte> key) => Covers(key, out _);

    /// <summary>Finds the deleted range that contains the key. Returns false if there is none.</summary>
    /// <param name="range">The range that was found. Valid only if the method returns true.</param>
    public bool Covers(ReadOnlySpan<byte> key, out KeyRange range)
    {
        int below = 0;
        int end = _ranges.Count;
        while (below < end)
        {
            int middle = (below + end) >>> 1;
            if (_ranges[middle].Start.Span.SequenceCompareTo(key) <= 0)
                below = middle + 1;
            else
                end = middle;
        }

        range = below > 0 ? _ranges[below - 1] : default;
        return below > 0 && range.Contains(key);
    }

    /// <summary>Adds a range, and merges it with any that it overlaps. The range must not be empty or a single key.</summary>
    public void Add(KeyRange range)
    {
        int first = FirstNotBelow(range.Start.Span);
        int end = first;
        while (end < _ranges.Count && !EndsBelow(range, _ranges[end].Start.Span))
            end++;

        if (end > first)
        {
            range = range.Union(_ranges[first]).Union(_ranges[end - 1]);
            _ranges.RemoveRange(first, end - first);
        }

        _ranges.Insert(first, range);
    }

    public void Clear() => _ranges.Clear();

    private int FirstNotBelow(ReadOnlySpan<byte> key)
    {
        int low = 0;
        int high = _ranges.Count;
        while (low < high)
        {
            int middle = (low + high) >>> 1;
            if (EndsBelow(_ranges[middle], key))
                low = middle + 1;
            else
                high = middle;
        }

        return low;
    }

    /// <summary>Whether the range's end is less than the key. False if they are equal, so that adjacent ranges get merged.</summary>
    private static bool EndsBelow(KeyRange range, ReadOnlySpan<byte> key) =>
        range.Kind == KeyRangeKind.Interval && range.End.Span.SequenceCompareTo(key) < 0;
}
