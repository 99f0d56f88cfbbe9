using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Stores;

/// <summary>
/// Collects changes to one table in a RocksDB write batch, which the <c>TableStore</c> writes atomically. Disposing it returns it to the
/// store for reuse.
/// </summary>
/// <param name="writeLock">The store's write lock. Null if the database has no store.</param>
internal sealed unsafe partial class TableBatch(TableDatabase database, Action<TableBatch> returnToPool, Lock? writeLock = null)
    : ITableBatch
{
    /// <summary>Small, because even an idle table holds on to its batch.</summary>
    private const int MaxRetainedBytes = 128 << 10;

    /// <summary>High, because range deletes are used only to remove many keys.</summary>
    private const int RangeDeleteWeight = 10_000;

    private byte[] _scratch = new byte[4096];
    private bool _inUse;
    private bool _hasPieces;

    public TableSizeCounter? SizeDelta { get; internal set; }

    internal nint Handle { get; } = rocksdb_writebatch_create();

    internal TableDatabase Database => database;

    /// <summary>Whether the batch changes user keys or the changelog, rather than only metadata.</summary>
    internal bool ChangesKeysOrChangelog { get; private set; }

    /// <summary>The leases that the batch grants or removes. Null if there are none.</summary>
    internal List<long>? ChangedLeases { get; private set; }

    internal int LeaseCount { get; private set; }

    internal long DeletionCount { get; private set; }

    /// <summary>Changelog bytes in this batch, keys and separate values included.</summary>
    internal long ChangelogBytes { get; private set; }

    /// <summary>The highest revision that this batch adds to the changelog, or 0 if it adds none.</summary>
    internal long LastRevision { get; private set; }

    /// <summary>The lowest revision that this batch adds to the changelog, or 0 if it adds none.</summary>
    internal long FirstRevision { get; private set; }

    public void Put(ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value)
    {
        ThrowIfDisposed();
        if (header.SeparateValueBytes > 0) PutSeparateValue(key, header, value);
        Span<byte> record = GetScratch(ValueRecord.EncodedBytes(header, value));
        ValueRecord.Encode(record, key, header, value);
        PutRaw(Family.Data, key, record);
        ChangesKeysOrChangelog = true;
    }

    public void Delete(ReadOnlySpan<byte> key)
    {
        ThrowIfDisposed();
        DeleteRaw(Family.Data, key);
        database.DeletedSinceCompaction.Add(key);
        ChangesKeysOrChangelog = true;
        DeletionCount++;
    }

    public void DeleteRange(ReadOnlySpan<byte> first, ReadOnlySpan<byte> last)
    {
        ThrowIfDisposed();
        // RocksDB's range end is exclusive, so append a zero byte to get the first key after `last`.
        Span<byte> end = GetScratch(last.Length + 1);
        last.CopyTo(end);
        end[^1] = 0;
        DeleteRange(Family.Data, first, end);
        database.DeletedSinceCompaction.Add(first);
        database.DeletedSinceCompaction.Add(last);
        ChangesKeysOrChangelog = true;
        DeletionCount += RangeDeleteWeight;
    }

    public void SetLease(long id, long ttl, long grantIndex)
    {
        ThrowIfDisposed();
        byte[] key = HistoryRecord.LeaseKey(id, default, isAttachment: false);
        Span<byte> record = stackalloc byte[HistoryRecord.NumberPairBytes];
        HistoryRecord.EncodeNumbers(record, key, ttl, grantIndex);
        if (ttl > 0) PutRaw(Family.Meta, key, record);
        else DeleteRaw(Family.Meta, key);
        (ChangedLeases ??= []).Add(id);
    }

    public void SetLeaseCheckpoint(long id, LeaseCheckpoint checkpoint)
    {
        ThrowIfDisposed();
        byte[] key = HistoryRecord.LeaseCheckpointKey(id);
        Span<byte> record = stackalloc byte[HistoryRecord.NumberPairBytes];
        HistoryRecord.EncodeLeaseCheckpoint(record, key, checkpoint);
        if (checkpoint == default) DeleteRaw(Family.Meta, key);
        else PutRaw(Family.Meta, key, record);
    }

    public void SetLeaseClock(LeaseClock clock)
    {
        ThrowIfDisposed();
        Span<byte> record = stackalloc byte[HistoryRecord.NumberPairBytes];
        HistoryRecord.EncodeNumbers(record, HistoryRecord.LeaseClockKey, clock.Scope, clock.Milliseconds);
        PutRaw(Family.Meta, HistoryRecord.LeaseClockKey, record);
    }

    public void SetLeaseCount(int count) => LeaseCount = count;

    public void SetHiddenRecord(long id, ReadOnlySpan<byte> value)
    {
        ThrowIfDisposed();
        if (value.IsEmpty) DeleteRaw(Family.Meta, MetaRecord.HiddenKey(id));
        else PutRaw(Family.Meta, MetaRecord.HiddenKey(id), MetaRecord.EncodeHidden(id, value));
    }

    public void SetLeaseAttachment(long id, ReadOnlySpan<byte> key, bool hasLease)
    {
        ThrowIfDisposed();
        byte[] encodedKey = HistoryRecord.LeaseKey(id, key, isAttachment: true);
        if (hasLease) PutRaw(Family.Meta, encodedKey, default);
        else DeleteRaw(Family.Meta, encodedKey);
    }

    public void AppendChange(long revision, int part, ReadOnlySpan<byte> record) => Append(revision, part, 0, record, isPiece: false);

    public void AppendPiece(long revision, int part, int piece, ReadOnlySpan<byte> bytes, long separateBytes)
    {
        Append(revision, part, piece, bytes, isPiece: true);
        ChangelogBytes += separateBytes;
        _hasPieces = true;
    }

    public void Dispose()
    {
        if (!_inUse) return;
        _inUse = false;
        EndOverflow();
        returnToPool(this);
    }

    /// <summary>Writes a batch that is not pooled. The caller must keep the database open.</summary>
    internal static void WriteOnce(TableDatabase target, Action<TableBatch> fill)
    {
        using TableBatch batch = new(target, static used => used.Destroy());
        batch.Begin();
        fill(batch);
        target.Write(batch.Handle);
    }

    internal void PutRaw(Family family, ReadOnlySpan<byte> key, ReadOnlySpan<byte> value)
    {
        fixed (byte* k = key)
        fixed (byte* v = value)
            rocksdb_writebatch_put_cf(Handle, database.FamilyHandle(family), k, (nuint)key.Length, v, (nuint)value.Length);
    }

    internal void DeleteRaw(Family family, ReadOnlySpan<byte> key)
    {
        fixed (byte* start = key)
            rocksdb_writebatch_delete_cf(Handle, database.FamilyHandle(family), start, (nuint)key.Length);
    }

    internal void DeleteRange(Family family, ReadOnlySpan<byte> start, ReadOnlySpan<byte> end)
    {
        fixed (byte* first = start)
        fixed (byte* limit = end)
            rocksdb_writebatch_delete_range_cf(Handle, database.FamilyHandle(family), first, (nuint)start.Length, limit, (nuint)end.Length);
    }

    internal void Begin()
    {
        rocksdb_writebatch_clear(Handle);
        ChangesKeysOrChangelog = ReleasesValues = _hasPieces = false;
        MinSeparateValueBytes = database.MinSeparateValueBytes;
        ChangedLeases = null;
        DeletionCount = ChangelogBytes = LastRevision = FirstRevision = 0;
        _inUse = true;
    }

    internal bool IsReusable()
    {
        _ = rocksdb_writebatch_data(Handle, out nuint bytes);
        return bytes <= MaxRetainedBytes && _scratch.Length <= MaxRetainedBytes;
    }

    internal void Destroy() => rocksdb_writebatch_destroy(Handle);

    internal void ThrowIfDisposed() => ObjectDisposedException.ThrowIf(!_inUse, this);

    private void Append(long revision, int part, int piece, ReadOnlySpan<byte> bytes, bool isPiece)
    {
        ThrowIfDisposed();
        ArgumentOutOfRangeException.ThrowIfLessThan(revision, 1);
        ArgumentOutOfRangeException.ThrowIfNegative(part);
        Span<byte> key = ChangelogRecord.EncodePieceKey(stackalloc byte[ChangelogRecord.MaxKeyBytes], revision, part, piece);
        Span<byte> value = GetScratch(ChangelogRecord.HeaderBytes + bytes.Length);
        ChangelogRecord.Encode(value, key, bytes, isPiece);
        PutRaw(Family.Changelog, key, value);
        ChangesKeysOrChangelog = true;
        ChangelogBytes += key.Length + value.Length;
        LastRevision = Math.Max(LastRevision, revision);
        FirstRevision = FirstRevision == 0 ? revision : Math.Min(FirstRevision, revision);
    }

    private Span<byte> GetScratch(int bytes)
    {
        if (_scratch.Length < bytes) _scratch = new byte[Math.Max(bytes, Math.Min(2 * _scratch.Length, MaxRetainedBytes))];
        return _scratch.AsSpan(0, bytes);
    }
}
