using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

internal abstract class TableView(TableDatabase database) : ITableView
{
    private int _openCursorCount;
    private bool _isDisposed;

    public abstract long Revision { get; }

    public CancellationToken Closing => database.Closing;

    /// <summary>The handle of the RocksDB snapshot, or 0 if this view reads the latest data.</summary>
    internal virtual nint Snapshot => 0;

    protected TableDatabase Database => database;

    protected abstract nint ReadOptions { get; }

    public bool TryGetHeader(ReadOnlySpan<byte> key, out RecordHeader header)
    {
        PinDatabase();
        try
        {
            using PinnedValue record = database.Get(Family.Data, ReadOptions, key);
            header = record.Found ? ValueRecord.Decode(record.Bytes, key, database.Directory, out _) : default;
            return record.Found;
        }
        finally
        {
            UnpinDatabase();
        }
    }

    public bool TryGet(ReadOnlySpan<byte> key, out RecordHeader header, out ReadOnlyMemory<byte> value)
    {
        if (!TryGetInline(key, out header, out value)) return false;
        if (header.SeparateValueBytes > 0) value = ReadSeparateValue(key, header);
        return true;
    }

    /// <param name="value">Empty if the value is separate.</param>
    internal bool TryGetInline(ReadOnlySpan<byte> key, out RecordHeader header, out ReadOnlyMemory<byte> value)
    {
        PinDatabase();
        try
        {
            using PinnedValue record = database.Get(Family.Data, ReadOptions, key);
            value = default;
            header = default;
            if (!record.Found) return false;
            header = ValueRecord.Decode(record.Bytes, key, database.Directory, out ReadOnlySpan<byte> stored);
            value = Copy(stored);
            return true;
        }
        finally
        {
            UnpinDatabase();
        }
    }

    /// <summary>Copies the separate value of one of this view's records.</summary>
    internal ReadOnlyMemory<byte> ReadSeparateValue(ReadOnlySpan<byte> key, in RecordHeader header)
    {
        PinDatabase();
        try
        {
            using SeparateValue value = OpenSeparateValue(ReadOptions, key, header);
            return Copy(value.Bytes);
        }
        finally
        {
            UnpinDatabase();
        }
    }

    /// <summary>Reads the separate value of one of this view's records in place. The caller must keep the database open.</summary>
    internal SeparateValue OpenSeparateValue(nint readOptions, scoped ReadOnlySpan<byte> key, scoped in RecordHeader header)
    {
        SeparateValue value = new(database, readOptions, key, header.ModRevision);
        if (value.Found) return value;

        StorageCorruptionException missing = FormatError.Of(database.Directory, "data", key, "has lost its value");
        database.OnDamage?.Invoke(missing.Message);
        throw missing;
    }

    public ITableCursor Scan(KeyRange range)
    {
        if (range.IsSingle) return PointCursor.Of(this, range.Start);
        if (range.IsEmpty) return PointCursor.Empty;
        return OpenRangeCursor(range, isBackward: false);
    }

    public ITableCursor? ScanBackward(KeyRange range) =>
        range.IsSingle || range.IsEmpty ? Scan(range) : OpenRangeCursor(range, isBackward: true);

    /// <inheritdoc cref="OldVersionCursor"/>
    internal ITableCursor ScanReplaced(KeyRange range, long revision, PreviousValueLookup values)
    {
        if (range.IsEmpty) return PointCursor.Empty;
        PinDatabase();
        _openCursorCount++;
        return new OldVersionCursor(this, database, range, revision, values);
    }

    public abstract void Dispose();

    internal void OnCursorClosed()
    {
        _openCursorCount--;
        UnpinDatabase();
        if (_isDisposed && _openCursorCount == 0) Release();
    }

    internal static ReadOnlyMemory<byte> Copy(ReadOnlySpan<byte> value)
    {
        if (value.IsEmpty) return default;
        byte[] copy = GC.AllocateUninitializedArray<byte>(value.Length);
        value.CopyTo(copy);
        return copy;
    }

    protected void ReleaseWhenUnused()
    {
        if (_isDisposed) return;
        _isDisposed = true;
        if (_openCursorCount == 0) Release();
    }

    protected void ThrowIfReleased() => ObjectDisposedException.ThrowIf(_isDisposed, this);

    protected abstract void PinDatabase();

    protected abstract void UnpinDatabase();

    protected abstract void Release();

    private RangeCursor OpenRangeCursor(KeyRange range, bool isBackward)
    {
        PinDatabase();
        _openCursorCount++;
        return new RangeCursor(this, database, range, isBackward);
    }
}
