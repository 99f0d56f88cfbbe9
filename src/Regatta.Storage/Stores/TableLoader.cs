using System.Buffers;
using Regatta.Core;
using Regatta.Storage.Files;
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
public sealed class TableLoader : IDisposable
{
    /// <summary>
    /// Each lease stores the Raft index at which it was granted. Loaded leases have no such index, so they get this placeholder. Real
    /// grants always have a higher index, because they follow the entry that installs this table.
    /// </summary>
    private const long Granted = 1;

    private readonly TableDatabase _database;
    private readonly Incarnation _incarnation;
    private readonly SstWriter _files;
    private readonly ArrayBufferWriter<byte> _lastKey = new();
    private readonly ArrayBufferWriter<byte> _record = new();
    private bool _isSorted = true;

    /// <param name="directory">A temporary working directory. It must not exist yet, and the caller deletes it afterwards.</param>
    /// <exception cref="StorageException">The disk cannot be written. The other methods can throw this too.</exception>
    public TableLoader(string directory, Incarnation incarnation, StorageEnvironment environment)
    {
        ArgumentNullException.ThrowIfNull(environment);
        Directory.CreateDirectory(directory);
        _database = TableDatabase.Open(Path.GetFullPath(directory), environment, create: true);
        _incarnation = incarnation;
        _files = new SstWriter(_database, environment);
    }

    /// <param name="records">
    /// The records to add. A key without a lease can appear more than once, in which case its last record wins.
    /// </param>
    public void Add(IEnumerable<LoadedRecord> records) => Write(batch =>
    {
        foreach (((ReadOnlyMemory<byte> key, RecordHeader header, ReadOnlyMemory<byte> value), long ttl) in records)
        {
            if (!TryAppend(key.Span, header, value.Span)) batch.Put(key.Span, header, value.Span);
            if (header.Lease == 0) continue;
            batch.SetLease(header.Lease, ttl, Granted);
            batch.SetLeaseKey(header.Lease, key.Span, hasLease: true);
        }
    });

    /// <summary>
    /// Finishes loading, and writes the table to a new directory in the same format as <see cref="TableStore.Checkpoint"/>.
    /// </summary>
    /// <param name="revision">The table's revision. Must be at least the mod revision of every record.</param>
    public void Complete(long revision, SiteEpoch epoch, string directory)
    {
        // The chain hash normally covers all earlier changes. They are unknown for a loaded table, so use a random hash that no other table
        // shares.
        ChainHash chain = ChainHash.Next(ChainHash.Seed(_incarnation), revision, Guid.NewGuid().ToByteArray());
        AppliedState state = new(0, 0, revision, _incarnation, chain) { Epoch = epoch };
        Write(batch => StoredState.Put(batch, state, hasHistory: false));
        using DatabaseLease lease = _database.Lease();
        _files.Flush();
        _database.Flush();
        string full = Path.GetFullPath(directory);
        string staging = TableDirectory.Stage(full);
        _database.Checkpoint(staging);
        FlushedFile.Write(staging, state);
        DurableFile.MoveDirectory(staging, full);
    }

    public void Dispose()
    {
        if (_database.IsDisposed) return;
        _files.Dispose();
        _database.Dispose();
    }

    private bool TryAppend(ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value)
    {
        _isSorted = _isSorted && key.SequenceCompareTo(_lastKey.WrittenSpan) > 0;
        if (!_isSorted)
        {
            // Ingest the earlier records first, so that a later record of the same key wins.
            _files.Flush();
            return false;
        }

        int bytes = ValueRecord.HeaderBytes(header) + value.Length;
        Span<byte> record = _record.GetSpan(bytes)[..bytes];
        ValueRecord.Encode(record, key, header, value);
        _files.Put(key, record);
        _lastKey.ResetWrittenCount();
        _lastKey.Write(key);
        return true;
    }

    private void Write(Action<TableBatch> fill)
    {
        using DatabaseLease lease = _database.Lease();
        var batch = new TableBatch(_database, static _ => { });
        try
        {
            batch.Begin();
            fill(batch);
            _database.Write(batch.Handle);
        }
        finally
        {
            batch.Destroy();
        }
    }
}
