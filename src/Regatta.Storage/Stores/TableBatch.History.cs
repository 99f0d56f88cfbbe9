using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part of the class adds to the index of old versions. One delete can add an entry for each key of the table, which would not fit in
// memory. So the entries beyond a limit are written ahead of the batch, in portions. Readers ignore entries after their view's revision,
// and after a crash the same Raft entry writes them again. The write lock is held meanwhile, so no checkpoint has them without the batch.
internal sealed partial class TableBatch
{
    private const int MaxHistoryBytes = 1 << 20;

    private TableBatch? _overflow;
    private int _historyBytes;

    public void RecordOldVersion(ReadOnlySpan<byte> key, long revision, in RecordHeader replaced)
    {
        ThrowIfDisposed();
        Span<byte> encodedKey = GetScratch(HistoryRecord.MaxKeyBytes(key.Length));
        encodedKey = encodedKey[..HistoryRecord.EncodeKey(encodedKey, key, revision)];
        Span<byte> record = stackalloc byte[HistoryRecord.RecordBytes];
        HistoryRecord.Encode(record, encodedKey, replaced);
        if (_historyBytes >= MaxHistoryBytes) StartPortion();
        (_overflow ?? this).PutRaw(Family.Meta, encodedKey, record);
        _historyBytes += encodedKey.Length + record.Length;
    }

    /// <summary>Writes the entries that are not part of this batch. Call it before the batch is written.</summary>
    internal void WriteOverflow()
    {
        if (_overflow is not null) database.Write(_overflow.Handle);
    }

    private void StartPortion()
    {
        WriteOverflow();
        if (_overflow is null) writeLock?.Enter();
        _overflow ??= new TableBatch(database, static _ => { });
        _overflow.Begin();
        _historyBytes = 0;
    }

    private void EndOverflow()
    {
        _historyBytes = 0;
        if (_overflow is null) return;
        _overflow.Destroy();
        _overflow = null;
        writeLock?.Exit();
    }
}
