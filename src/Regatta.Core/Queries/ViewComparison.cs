namespace Regatta.Core.Queries;

/// <summary>Compares two table views incrementally, in key order, to find the keys whose values differ. Not thread-safe.</summary>
/// <param name="onDifference">
/// Called for each such key with copies of its records in the first and second view. A record is null if that view lacks the key.
/// </param>
public sealed class ViewComparison(ITableView first, ITableView second, KeyRange keys, Action<KeyRecord?, KeyRecord?> onDifference)
    : IDisposable
{
    private readonly ITableCursor _first = first.Scan(keys);
    private readonly ITableCursor _second = second.Scan(keys);
    private bool _hasFirst;
    private bool _hasSecond;
    private int _keyOrder;

    /// <summary>Compares all keys.</summary>
    public ViewComparison(ITableView first, ITableView second, Action<KeyRecord?, KeyRecord?> onDifference)
        : this(first, second, KeyRange.From(default), onDifference)
    {
    }

    public long FirstViewKeyCount { get; private set; }

    public long FirstViewBytes { get; private set; }

    /// <summary>Continues comparing the two views, and stops after reading roughly <c>bytes</c> bytes.</summary>
    /// <returns>True when both views have been read completely. Do not call it again after that.</returns>
    public bool Advance(long bytes)
    {
        for (long bytesRead = 0; bytesRead < bytes;)
        {
            if (_keyOrder <= 0)
                _hasFirst = _first.MoveNext();
            if (_keyOrder >= 0)
                _hasSecond = _second.MoveNext();
            if (!_hasFirst && !_hasSecond)
                return true;
            _keyOrder = (_hasFirst, _hasSecond) switch
            {
                (false, _) => 1,
                (_, false) => -1,
                _ => _first.Key.SequenceCompareTo(_second.Key),
            };
            ITableCursor lower = _keyOrder <= 0 ? _first : _second;
            int size = lower.Key.Length + lower.Value.Length;
            bytesRead += size;
            if (_keyOrder <= 0)
                (FirstViewKeyCount, FirstViewBytes) = (FirstViewKeyCount + 1, FirstViewBytes + size);
            if (_keyOrder != 0 || !_first.Value.SequenceEqual(_second.Value))
                onDifference(_keyOrder <= 0 ? Copy(_first) : null, _keyOrder >= 0 ? Copy(_second) : null);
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
