namespace Regatta.RaftLog.Log;

/// <summary>
/// Estimates the size of a Raft log, or of the part after a given index. The estimates decide when to flush and how far to compact. Instead
/// of storing each entry's size, it stores a running total (a mark) about every 64 KiB, so results are accurate to about 64 KiB. Not
/// thread-safe.
/// </summary>
internal sealed class LogSizeEstimator
{
    private const long MarkIntervalBytes = 64 << 10;

    private readonly List<(long Index, long Total)> _runningTotals = [];
    private long _lastIndex;
    private long _compactedBytes;
    private long _totalAppendedBytes;

    public long Bytes => _totalAppendedBytes - _compactedBytes;

    public void Append(long index, int bytes)
    {
        _lastIndex = index;
        _totalAppendedBytes += bytes;
        if (_totalAppendedBytes - (_runningTotals.Count > 0 ? _runningTotals[^1].Total : _compactedBytes) >= MarkIntervalBytes)
            _runningTotals.Add((index, _totalAppendedBytes));
    }

    /// <summary>
    /// Returns the size in bytes of the entries after <paramref name="index"/>. The result can be up to about 64 KiB too high, and is 0
    /// only if there are no such entries.
    /// </summary>
    public long BytesAfter(long index)
    {
        if (index >= _lastIndex)
            return 0;
        int position = MarkAtOrBelow(index);
        return _totalAppendedBytes - (position < 0 ? _compactedBytes : _runningTotals[position].Total);
    }

    /// <summary>
    /// Returns the highest index up to which the log can be compacted, while keeping at least <paramref name="retainBytes"/> bytes of the
    /// entries at or before index <paramref name="maxIndex"/>. Returns 0 if nothing can be compacted.
    /// </summary>
    public long FindCompactIndex(long retainBytes, long maxIndex)
    {
        if (retainBytes == 0)
            return maxIndex;
        int position = MarkAtOrBelow(maxIndex);
        long end = position < 0 ? _compactedBytes : _runningTotals[position].Total;
        while (position >= 0 && end - _runningTotals[position].Total < retainBytes)
            position--;
        return position < 0 ? 0 : _runningTotals[position].Index;
    }

    public void Compact(long index)
    {
        int position = MarkAtOrBelow(index);
        if (index >= _lastIndex)
            _compactedBytes = _totalAppendedBytes;
        else if (position >= 0)
            _compactedBytes = _runningTotals[position].Total;
        _runningTotals.RemoveRange(0, position + 1);
    }

    /// <summary>
    /// Records that the entries after <paramref name="lastIndex"/> were deleted. Their total size was <paramref name="bytes"/>.
    /// </summary>
    public void Truncate(long lastIndex, long bytes)
    {
        int keepCount = MarkAtOrBelow(lastIndex) + 1;
        _runningTotals.RemoveRange(keepCount, _runningTotals.Count - keepCount);
        _totalAppendedBytes = Math.Max(_totalAppendedBytes - bytes, _runningTotals.Count > 0 ? _runningTotals[^1].Total : _compactedBytes);
        _lastIndex = lastIndex;
    }

    /// <summary>The next entry will have index <paramref name="lastIndex"/> + 1.</summary>
    public void Reset(long lastIndex)
    {
        _runningTotals.Clear();
        _compactedBytes = _totalAppendedBytes;
        _lastIndex = lastIndex;
    }

    private int MarkAtOrBelow(long index)
    {
        int low = 0;
        int high = _runningTotals.Count;
        while (low < high)
        {
            int middle = (low + high) / 2;
            if (_runningTotals[middle].Index <= index)
                low = middle + 1;
            else
                high = middle;
        }

        return low - 1;
    }
}
