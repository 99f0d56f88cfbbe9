using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Iterates over the keys in a range that were overwritten or deleted after a given revision. Each key is returned as it was just before
/// the first of those changes. <c>PastView</c> merges these keys with the current data to serve reads at that revision.
/// </summary>
internal sealed class OldVersionCursor : ITableCursor
{
    /// <summary>A seek costs about as much as stepping over this many records.</summary>
    private const int MaxStepsBeforeSeek = 4;

    /// <summary>What a seek or a point lookup costs, in bytes, beside those that it reads.</summary>
    private const int LookupCost = 4 << 10;

    private readonly TableView _view;
    private readonly TableDatabase _database;
    private readonly long _revision;
    private readonly PreviousValueLookup _values;
    private readonly FamilyIterator _historyIterator;
    private byte[] _seekKey;
    private int _seekKeyLength;
    private ReadOnlyMemory<byte> _key;

    private long _replacingRevision;

    private ReadOnlyMemory<byte>? _cachedValue;
    private long _unreportedBytes;
    private bool _isStarted;
    private bool _isOnEntry;
    private bool _isDisposed;

    internal OldVersionCursor(TableView view, TableDatabase database, KeyRange range, long revision, PreviousValueLookup values)
    {
        (_view, _database, _revision, _values) = (view, database, revision, values);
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

    /// <exception cref="RevisionCompactedException">The changelog no longer has the value.</exception>
    public ReadOnlySpan<byte> Value => (_cachedValue ??= LookUpValue()).Span;

    public bool MoveNext()
    {
        CursorStep step;
        do
            step = Advance(isKeyOnly: false, out _);
        while (step == CursorStep.Skipped);
        return step == CursorStep.Record;
    }

    public CursorStep Advance(bool isKeyOnly, out long bytes)
    {
        _database.ThrowIfClosing();
        if (!_isStarted) (_isStarted, _isOnEntry) = (true, _historyIterator.MoveNext());
        (bytes, _unreportedBytes) = (_unreportedBytes, 0);
        if (!_isOnEntry) return CursorStep.End;

        (_key, _cachedValue) = (HistoryRecord.DecodeUserKey(_historyIterator.Key), null);
        bytes += _key.Length;
        RememberEntryKey();
        // An entry after the view's revision belongs to a write that is in progress.
        bool isReplaced = TryMoveWithinKey(_revision + 1) && HistoryRecord.DecodeRevision(_historyIterator.Key) <= _view.Revision;
        if (isReplaced)
        {
            _replacingRevision = HistoryRecord.DecodeRevision(_historyIterator.Key);
            Header = HistoryRecord.Decode(_historyIterator.Value, _historyIterator.Key, _database.Directory);
        }

        _ = TryMoveWithinKey(long.MaxValue);
        return isReplaced ? CursorStep.Record : CursorStep.Skipped;
    }

    public void Dispose()
    {
        if (_isDisposed) return;
        _isDisposed = true;
        _historyIterator.Dispose();
        _view.OnCursorClosed();
    }

    private void RememberEntryKey()
    {
        ReadOnlySpan<byte> entryKey = _historyIterator.Key;
        if (_seekKey.Length < entryKey.Length) _seekKey = new byte[2 * entryKey.Length];
        entryKey.CopyTo(_seekKey);
        _seekKeyLength = entryKey.Length;
    }

    /// <summary>Moves to the current key's first entry at or after the revision.</summary>
    /// <returns>False if there is none. The iterator is then after the key.</returns>
    private bool TryMoveWithinKey(long revision)
    {
        Span<byte> target = _seekKey.AsSpan(0, _seekKeyLength);
        HistoryRecord.SetRevision(target, revision);
        for (int steps = 0; _isOnEntry && _historyIterator.Key.SequenceCompareTo(target) < 0; steps++)
        {
            if (steps == MaxStepsBeforeSeek)
            {
                _historyIterator.Seek(target);
                _unreportedBytes += LookupCost;
            }

            _isOnEntry = _historyIterator.MoveNext();
        }

        return _isOnEntry && _historyIterator.Key.StartsWith(target[..^sizeof(long)]);
    }

    private ReadOnlyMemory<byte> LookUpValue()
    {
        long bytesBefore = _values.BytesRead;
        KeyRecord record = _values.Find(_key, Header.ModRevision, _replacingRevision)
            ?? throw new RevisionCompactedException($"the changelog has lost a value of revision {Header.ModRevision}");
        long bytesRead = _values.BytesRead - bytesBefore;
        _unreportedBytes += bytesRead == 0 ? record.Value.Length : LookupCost + bytesRead;
        return record.Value;
    }
}
