namespace Regatta.RaftLog.Log;

/// <summary>
/// Estimates the size of a Raft log, or of the part after a given index. The estimates decide when to flush and how far to compact. Instead
/// of storing each entry's size, it stores a running total (a mark) about every 64 KiB, so results are accurate to about 64 KiB. Not
/// thread-safe.
/// </summary>
internal sealed class LogSizes
{
    private const long MarkBytes = 64 << 10;

    private readonly List<(long Index, long Total)> _marks = [];
    private long _last;
    private long _start;
    private long _total;

    /// <summary>The approximate size of the log in bytes.</summary>
    public long Bytes => _total - _start;

    public void Append(long index, int bytes)
    {
        _last = index;
        _total += bytes;
        if (_total - (_marks.Count > 0 ? _marks[^1].Total : _start) >= MarkBytes)
            _marks.Add((index, _total));
    }

    /// <summary>
    /// Returns the size in bytes of the entries after <paramref name="index"/>. The result can be up to about 64 KiB too high, and is 0
    /// only if there are no such entries.
    /// </summary>
    public long BytesAfter(long index)
    {
        if (index >= _last)
            return 0;
        int at = MarkAtOrBelow(index);
        return _total - (at < 0 ? _start : _marks[at].Total);
    }

    /// <summary>
    /// Returns the highest index up to which the log can be compacted, while keeping at least <paramref name="bytes"/> bytes of the entries
    /// at or before index <paramref name="limit"/>. Returns 0 if nothing can be compacted.
    /// </summary>
    public long IndexLeaving(long bytes, long limit)
    {
        if (bytes == 0)
            return limit;
        int at = MarkAtOrBelow(limit);
        long end = at < 0 ? _start : _marks[at].Total;
        while (at >= 0 && end - _marks[at].Total < bytes)
            at--;
        return at < 0 ? 0 : _marks[at].Index;
    }

    /// <summary>Records that the entries up to and including <paramref name="index"/> were compacted.</summary>
    public void Compact(long index)
    {
        int at = MarkAtOrBelow(index);
        _start = index >= _last ? _total : at < 0 ? _start : _marks[at].Total;
        _marks.RemoveRange(0, at + 1);
    }

    /// <summary>
    /// Records that the entries after <paramref name="last"/> were deleted. Their total size was <paramref name="bytes"/>.
    /// </summary>
    public void Truncate(long last, long bytes)
    {
        int keep = MarkAtOrBelow(last) + 1;
        _marks.RemoveRange(keep, _marks.Count - keep);
        _total = Math.Max(_total - bytes, _marks.Count > 0 ? _marks[^1].Total : _start);
        _last = last;
    }

    /// <summary>Records that the log was emptied. Its next entry will have index <paramref name="last"/> + 1.</summary>
    public void Restart(long last)
    {
        _marks.Clear();
        _start = _total;
        _last = last;
    }

    private int MarkAtOrBelow(long index)
    {
        int low = 0;
        int high = _marks.Count;
        while (low < high)
        {
            int middle = (low + high) / 2;
            if (_marks[middle].Index <= index)
                low = middle + 1;
            else
                high = middle;
        }

        return low - 1;
    }
}
