namespace Regatta.Core.Queries;

/// <summary>Compares two table views incrementally, in key order, to find the keys whose values differ. Not thread-safe.</summary>
/// <param name="differs">
/// Called for each such key with copies of its records in the first and second view. A record is null if that view lacks the key.
/// </param>
public sealed class ViewComparison(ITableView first, ITableView second, Action<KeyRecord?, KeyRecord?> differs) : IDisposable
{
    private readonly ITableCursor _first = first.Scan(KeyRange.From(default));
    private readonly ITableCursor _second = second.Scan(KeyRange.From(default));
    private bool _hasFirst;
    private bool _hasSecond;
    private int _order;

    /// <summary>The number of keys read from the first view so far.</summary>
    public long Keys { get; private set; }

    /// <summary>The bytes of keys and values read from the first view so far.</summary>
    public long Bytes { get; private set; }

    /// <summary>Continues comparing the two views, and stops after reading roughly <c>bytes</c> bytes.</summary>
    /// <returns>True when both views have been read completely. Do not call it again after that.</returns>
    public bool Advance(long bytes)
    {
        for (long read = 0; read < bytes;)
        {
            if (_order <= 0)
                _hasFirst = _first.MoveNext();
            if (_order >= 0)
                _hasSecond = _second.MoveNext();
            if (!_hasFirst && !_hasSecond)
                return true;
            _order = !_hasFirst ? 1 : !_hasSecond ? -1 : _first.Key.SequenceCompareTo(_second.Key);
            ITableCursor lower = _order <= 0 ? _first : _second;
            int size = lower.Key.Length + lower.Value.Length;
            read += size;
            if (_order <= 0)
                (Keys, Bytes) = (Keys + 1, Bytes + size);
            if (_order != 0 || !_first.Value.SequenceEqual(_second.Value))
                differs(_order <= 0 ? Copy(_first) : null, _order >= 0 ? Copy(_second) : null);
        }

        return false;
    }

    public void Dispose()
    {
        _first.Dispose();
        _second.Dispose();
    }

    private static KeyRecord Copy(ITableCursor cursor) => RecordCopy.Of(cursor.Key, cursor.Header, cursor.Value);
}
