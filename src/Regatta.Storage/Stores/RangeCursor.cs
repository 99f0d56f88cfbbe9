using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>Keys and values are read in place from RocksDB's memory, not copied.</summary>
internal sealed unsafe class RangeCursor : ITableCursor
{
    /// <summary>A scan stops filling the block cache after this many bytes, so that it does not evict what other reads need.</summary>
    private const long MaxBlockCacheFillBytes = 8 << 20;

    private readonly TableView _view;
    private readonly TableDatabase _database;
    private readonly FamilyIterator _iterator;
    private readonly KeyRange _range;
    private readonly bool _isBackward;
    private readonly int _firstThread = Environment.CurrentManagedThreadId;
    private readonly long _skippedBefore = SkippedDeletions.OfThisThread();
    private long _recordCount;
    private byte* _value;
    private int _valueLength;

    /// <summary>The pinnable slice that holds the current record's separate value, or 0 if that was not asked for.</summary>
    private nint _separateValue;
    private long _unreportedBytes;
    private long _cacheFillBytesLeft;
    private bool _isOnRecord;
    private bool _isDisposed;

    internal RangeCursor(TableView view, TableDatabase database, KeyRange range, bool isBackward)
    {
        (_view, _database, _range, _isBackward) = (view, database, range, isBackward);
        _cacheFillBytesLeft = view.Snapshot == 0 ? long.MaxValue : MaxBlockCacheFillBytes;
        _iterator = new FamilyIterator(database, Family.Data, view.Snapshot, range.Start.Span, End, IsBounded, isBackward);
    }

    public ReadOnlySpan<byte> Key
    {
        get
        {
            if (!_isOnRecord)
                throw NotOnRecordError();
            return _iterator.Key;
        }
    }

    public RecordHeader Header { get; private set; }

    public ReadOnlySpan<byte> Value
    {
        get
        {
            if (!_isOnRecord)
                throw NotOnRecordError();
            if (_valueLength < Header.SeparateValueBytes)
                LoadSeparateValue();
            return new(_value, _valueLength);
        }
    }

    private bool IsBounded => _range.Kind == KeyRangeKind.Interval;

    private ReadOnlySpan<byte> End => IsBounded ? _range.End.Span : default;

    public bool MoveNext()
    {
        if (!Step(out ReadOnlySpan<byte> key, out ReadOnlySpan<byte> record)) return false;
        Header = ValueRecord.Decode(record, key, _database.Directory, out ReadOnlySpan<byte> value);
        SetValue(value);
        _unreportedBytes += key.Length + value.Length;
        _isOnRecord = true;
        return true;
    }

    public CursorStep Advance(bool isKeyOnly, out long bytes)
    {
        bool found = isKeyOnly ? MoveNextKey() : MoveNext();
        (bytes, _unreportedBytes) = (_unreportedBytes, 0);
        return found ? CursorStep.Record : CursorStep.End;
    }

    public void Dispose()
    {
        if (_isDisposed) return;
        _isDisposed = true;
        ReportSkippedDeletions();
        _isOnRecord = false;
        ReleaseSeparateValue();
        _iterator.Dispose();
        _view.OnCursorClosed();
    }

    // RocksDB counts for each thread. A long scan that has changed threads goes unreported, and one that came back may report too much.
    private void ReportSkippedDeletions()
    {
        if (Environment.CurrentManagedThreadId != _firstThread) return;
        ReadOnlySpan<byte> first = _isOnRecord && _isBackward ? _iterator.Key : _range.Start.Span;
        ReadOnlySpan<byte> last = _isOnRecord && !_isBackward ? _iterator.Key : End;
        _database.SkippedDeletions.Record(SkippedDeletions.OfThisThread() - _skippedBefore, _recordCount, first, last);
    }

    private bool MoveNextKey()
    {
        _isOnRecord = Step(out ReadOnlySpan<byte> key, out ReadOnlySpan<byte> record);
        (Header, _valueLength) = (default, 0);
        _unreportedBytes += key.Length + record.Length;
        return _isOnRecord;
    }

    // Keeping the pointer is safe: the value is in native memory, which stays valid until the cursor moves.
    private void SetValue(ReadOnlySpan<byte> value)
    {
        fixed (byte* start = value) _value = start;
        _valueLength = value.Length;
    }

    private void LoadSeparateValue()
    {
        SeparateValue value = _view.OpenSeparateValue(_iterator.ReadOptions, _iterator.Key, Header);
        _separateValue = value.Record.Handle;
        SetValue(value.Bytes);
        _unreportedBytes += _valueLength;
        _cacheFillBytesLeft -= _valueLength;
    }

    private void ReleaseSeparateValue()
    {
        new PinnedValue(_separateValue).Dispose();
        _separateValue = 0;
    }

    private bool Step(out ReadOnlySpan<byte> key, out ReadOnlySpan<byte> record)
    {
        key = record = default;
        _isOnRecord = false;
        ReleaseSeparateValue();
        _database.ThrowIfClosing();
        if (_cacheFillBytesLeft < 0 && !_isDisposed)
        {
            _cacheFillBytesLeft = long.MaxValue;
            _iterator.StopCaching(Family.Data);
        }
        if (!_iterator.MoveNext()) return false;
        _recordCount++;
        key = _iterator.Key;
        record = _iterator.Value;
        _cacheFillBytesLeft -= key.Length + record.Length;
        return true;
    }

    private static InvalidOperationException NotOnRecordError() =>
        new("The cursor is not on a record: MoveNext was not called, returned false, or the cursor is disposed.");
}
