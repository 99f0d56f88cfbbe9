using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Iterates over the keys in a range that were overwritten or deleted after a given revision. Each key is returned as it was just before
/// the first of those changes. <c>PastView</c> merges these keys with the current data to serve reads at that revision.
/// </summary>
internal sealed class OldVersionCursor : ITableCursor
{
    private readonly TableView _view;
    private readonly TableDatabase _database;
    private readonly long _revision;
    private readonly Func<ReadOnlyMemory<byte>, long, long, ReadOnlyMemory<byte>> _readValue;
    private readonly FamilyIterator _historyIterator;
    private byte[] _seekKey;
    private ReadOnlyMemory<byte> _key;

    private long _replacingRevision;

    private ReadOnlyMemory<byte>? _cachedValue;
    private bool _isDisposed;

    /// <param name="readValue">Looks up an old value, given its key, the revision that wrote it and the revision that replaced it.</param>
    internal OldVersionCursor(TableView view, TableDatabase database, KeyRange range, long revision,
        Func<ReadOnlyMemory<byte>, long, long, ReadOnlyMemory<byte>> readValue)
    {
        (_view, _database, _revision, _readValue) = (view, database, revision, readValue);
        _seekKey = new byte[HistoryRecord.MaxKeyBytes(Math.Max(range.Start.Length, range.End.Length))];
        // Allocate on the heap rather than the stack, because the caller controls the key length.
        Span<byte> end = new byte[_seekKey.Length];
        int startLength = range.IsSingle
            ? HistoryRecord.EncodeKey(_seekKey, range.Start.Span, revision + 1)
            : HistoryRecord.EncodeBound(_seekKey, range.Start.Span);
        if (range.IsSingle)
            end = end[..HistoryRecord.EncodeKey(end, range.Start.Span, long.MaxValue)];
        else if (range.Kind == KeyRangeKind.Interval)
            end = end[..HistoryRecord.EncodeBound(end, range.End.Span)];
        else
            HistoryRecord.UpperBound.CopyTo(end = end[..1]);
        // If the range ends before it starts, the iterator simply returns nothing.
        _historyIterator = new FamilyIterator(database, Family.Meta, view.Snapshot, _seekKey.AsSpan(0, startLength), end, bounded: true);
    }

    public ReadOnlySpan<byte> Key => _key.Span;

    public RecordHeader Header { get; private set; }

    public ReadOnlySpan<byte> Value => (_cachedValue ??= _readValue(_key, Header.ModRevision, _replacingRevision)).Span;

    public bool MoveNext()
    {
        _database.ThrowIfClosing();
        if (!_key.IsEmpty)
            Seek(_key.Span, long.MaxValue);
        while (_historyIterator.MoveNext())
        {
            byte[] key = HistoryRecord.DecodeUserKey(_historyIterator.Key);
            _replacingRevision = HistoryRecord.DecodeRevision(_historyIterator.Key);
            if (_replacingRevision <= _revision)
            {
                Seek(key, _revision + 1);
                continue;
            }

            _cachedValue = null;
            _key = key;
            Header = HistoryRecord.Decode(_historyIterator.Value, _historyIterator.Key, _database.Directory);
            return true;
        }

        return false;
    }

    public void Dispose()
    {
        if (_isDisposed) return;
        _isDisposed = true;
        _historyIterator.Dispose();
        _view.OnCursorClosed();
    }

    private void Seek(ReadOnlySpan<byte> key, long revision)
    {
        int maxKeyBytes = HistoryRecord.MaxKeyBytes(key.Length);
        if (_seekKey.Length < maxKeyBytes) _seekKey = new byte[2 * maxKeyBytes];
        _historyIterator.Seek(_seekKey.AsSpan(0, HistoryRecord.EncodeKey(_seekKey, key, revision)));
    }
}
