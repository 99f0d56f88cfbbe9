using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>Base class for point and range reads of a table's database, with or without a RocksDB snapshot.</summary>
internal abstract class TableView(TableDatabase database) : ITableView
{
    private int _cursors;
    private bool _released;

    public abstract long Revision { get; }

    public CancellationToken Ending => database.Ending;

    /// <summary>The handle of the RocksDB snapshot, or 0 if this view reads the latest data.</summary>
    internal virtual nint Snapshot => 0;

    protected TableDatabase Database => database;

    protected abstract nint ReadOptions { get; }

    public bool TryGetHeader(ReadOnlySpan<byte> key, out RecordHeader header)
    {
        Enter();
        try
        {
            using PinnedValue found = database.Get(Family.Data, ReadOptions, key);
            header = found.Found ? ValueRecord.Decode(found.Bytes, key, database.Directory, out _) : default;
            return found.Found;
        }
        finally
        {
            Leave();
        }
    }

    public bool TryGet(ReadOnlySpan<byte> key, out RecordHeader header, out ReadOnlyMemory<byte> value)
    {
        Enter();
        try
        {
            using PinnedValue found = database.Get(Family.Data, ReadOptions, key);
            value = default;
            header = default;
            if (!found.Found) return false;
            header = ValueRecord.Decode(found.Bytes, key, database.Directory, out ReadOnlySpan<byte> stored);
            value = Copy(stored);
            return true;
        }
        finally
        {
            Leave();
        }
    }

    public ITableCursor Scan(KeyRange range)
    {
        if (range.IsSingle) return PointCursor.Of(this, range.Start);
        bool bounded = range.Kind == KeyRangeKind.Interval;
        if (bounded && range.Start.Span.SequenceCompareTo(range.End.Span) >= 0) return PointCursor.Empty;
        Enter();
        _cursors++;
        return new RangeCursor(this, database, range.Start.Span, bounded ? range.End.Span : default, bounded);
    }

    /// <inheritdoc cref="ReplacedCursor"/>
    internal ITableCursor ScanReplaced(KeyRange range, long revision, Func<ReadOnlyMemory<byte>, long, long, ReadOnlyMemory<byte>> value)
    {
        if (range.IsEmpty) return PointCursor.Empty;
        Enter();
        _cursors++;
        return new ReplacedCursor(this, database, range, revision, value);
    }

    public abstract void Dispose();

    /// <summary>Called when one of this view's cursors is disposed. Releases the view if it is disposed and has no other cursor.</summary>
    internal void CursorClosed()
    {
        _cursors--;
        Leave();
        if (_released && _cursors == 0) Release();
    }

    internal static ReadOnlyMemory<byte> Copy(ReadOnlySpan<byte> value)
    {
        if (value.IsEmpty) return default;
        byte[] copy = GC.AllocateUninitializedArray<byte>(value.Length);
        value.CopyTo(copy);
        return copy;
    }

    /// <summary>Releases the view now if it has no open cursors, and otherwise when the last one is disposed.</summary>
    protected void ReleaseWhenUnused()
    {
        if (_released) return;
        _released = true;
        if (_cursors == 0) Release();
    }

    protected void ThrowIfReleased() => ObjectDisposedException.ThrowIf(_released, this);

    /// <summary>Keeps the database open until <see cref="Leave"/>.</summary>
    protected abstract void Enter();

    protected abstract void Leave();

    protected abstract void Release();
}
