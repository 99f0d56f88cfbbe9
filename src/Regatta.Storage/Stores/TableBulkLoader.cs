using System.Buffers;
using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Builds a table's database from existing records, preserving their revisions, versions and leases. The new table has an empty changelog,
/// as if it had been fully compacted. Not thread-safe.
/// </summary>
/// <remarks>
/// While the keys ascend, they go straight into SST files. From the first key that does not, records take the slower way through memtables.
/// </remarks>
public sealed class TableBulkLoader : IDisposable
{
    /// <summary>
    /// Each lease stores the Raft index at which it was granted. Loaded leases have no such index, so they get this placeholder. Real
    /// grants always have a higher index, because they follow the entry that installs this table.
    /// </summary>
    private const long PlaceholderGrantIndex = 1;

    private readonly TableDatabase _database;
    private readonly Incarnation _incarnation;
    private readonly SstWriter _sstWriter;
    private readonly ArrayBufferWriter<byte> _lastKey = new();
    private readonly ArrayBufferWriter<byte> _recordBuffer = new();
    private bool _isSorted = true;

    /// <param name="directory">A temporary working directory. It must not exist yet, and the caller deletes it afterwards.</param>
    /// <exception cref="StorageException">The disk cannot be written. The other methods can throw this too.</exception>
    public TableBulkLoader(string directory, Incarnation incarnation, StorageEnvironment environment)
    {
        ArgumentNullException.ThrowIfNull(environment);
        Directory.CreateDirectory(directory);
        _database = TableDatabase.Open(Path.GetFullPath(directory), environment, create: true);
        _incarnation = incarnation;
        _sstWriter = new SstWriter(_database, environment);
    }

    /// <param name="records">
    /// The records to add. A key without a lease can appear more than once, in which case its last record wins.
    /// </param>
    public void Add(IEnumerable<ImportedRecord> records) => Write(batch =>
    {
        Dictionary<ReadOnlyMemory<byte>, RecordHeader> batched = new(KeyComparer.Instance);
        foreach (((ReadOnlyMemory<byte> key, RecordHeader given, ReadOnlyMemory<byte> value), long ttl) in records)
        {
            RecordHeader header = given with { SeparateValueBytes = value.Length >= batch.MinSeparateValueBytes ? value.Length : 0 };
            if (!TryAppendToSst(key.Span, header, value.Span)) PutUnsorted(batch, batched, new KeyRecord(key, header, value));
            else if (header.SeparateValueBytes > 0) batch.PutSeparateValue(key.Span, header, value.Span);
            if (header.LeaseId == 0) continue;
            batch.SetLease(header.LeaseId, ttl, PlaceholderGrantIndex);
            batch.SetLeaseAttachment(header.LeaseId, key.Span, hasLease: true);
        }
    });

    /// <summary>
    /// Finishes loading, and writes the table to a new directory in the same format as <see cref="TableStore.Checkpoint"/>.
    /// </summary>
    /// <param name="revision">The table's revision. Must be at least the mod revision of every record.</param>
    public void Complete(long revision, SiteEpoch epoch, HistoryBreak historyBreak, string directory)
    {
        // The chain hash normally covers all earlier changes. They are unknown for a loaded table, so use a random hash that no other table
        // shares.
        ChainHash chain = ChainHash.Next(ChainHash.Seed(_incarnation), revision, Guid.NewGuid().ToByteArray());
        AppliedState state = new(0, 0, revision, _incarnation, chain) { Epoch = epoch, Break = historyBreak };
        if (_database.HasValuesFamily) state = state with { FormatVersion = StorageVersion.SeparateValues };
        Write(batch => AppliedStateStorage.Put(batch, state, hasHistory: false));
        using DatabasePin pin = _database.Pin();
        _sstWriter.Flush();
        _database.Flush();
        AtomicTableDirectory.CreateCheckpoint(Path.GetFullPath(directory), _database, state);
    }

    public void Dispose()
    {
        if (_database.IsDisposed) return;
        _sstWriter.Dispose();
        _database.Dispose();
    }

    /// <summary>Adds a record that can replace an earlier one, whose separate value must then be deleted.</summary>
    /// <param name="batched">The headers of the records in this batch, which cannot be read yet.</param>
    private void PutUnsorted(TableBatch batch, Dictionary<ReadOnlyMemory<byte>, RecordHeader> batched, KeyRecord record)
    {
        ReadOnlySpan<byte> key = record.Key.Span;
        if (_database.HasValuesFamily || record.Header.SeparateValueBytes > 0)
        {
            RecordHeader replaced = batched.TryGetValue(record.Key, out RecordHeader header) ? header : ReadHeader(key);
            if (replaced.SeparateValueBytes > 0) batch.ReleaseValue(key, replaced, lastUse: 0);
            batched[key.ToArray()] = record.Header;
        }

        batch.Put(key, record.Header, record.Value.Span);
    }

    private RecordHeader ReadHeader(ReadOnlySpan<byte> key)
    {
        using PinnedValue stored = _database.Get(Family.Data, _database.PointReadOptions, key);
        return stored.Found ? ValueRecord.Decode(stored.Bytes, key, _database.Directory, out _) : default;
    }

    private bool TryAppendToSst(ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value)
    {
        _isSorted = _isSorted && key.SequenceCompareTo(_lastKey.WrittenSpan) > 0;
        if (!_isSorted)
        {
            // Ingest the earlier records first, so that a later record of the same key wins.
            _sstWriter.Flush();
            return false;
        }

        int bytes = ValueRecord.EncodedBytes(header, value);
        Span<byte> record = _recordBuffer.GetSpan(bytes)[..bytes];
        ValueRecord.Encode(record, key, header, value);
        _sstWriter.Put(key, record);
        _lastKey.ResetWrittenCount();
        _lastKey.Write(key);
        return true;
    }

    private void Write(Action<TableBatch> fill)
    {
        using DatabasePin pin = _database.Pin();
        TableBatch.WriteOnce(_database, fill);
    }
}
