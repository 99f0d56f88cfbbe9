using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Builds a table's state from records that keep their revisions, versions and leases. The state has an empty changelog, like a table that
/// was compacted completely. Not thread-safe.
/// </summary>
public sealed class TableLoader : IDisposable
{
    /// <summary>The <see cref="TableLease.Granted"/> of the leases. A later grant has a higher index than the installation.</summary>
    private const long Granted = 1;

    private readonly TableDatabase _database;
    private readonly Incarnation _incarnation;

    /// <param name="directory">For the work; it must not exist, and the caller deletes it.</param>
    /// <exception cref="StorageException">The disk cannot be written, as with all members.</exception>
    public TableLoader(string directory, Incarnation incarnation, StorageEnvironment environment)
    {
        ArgumentNullException.ThrowIfNull(environment);
        Directory.CreateDirectory(directory);
        _database = TableDatabase.Open(Path.GetFullPath(directory), environment, create: true);
        _incarnation = incarnation;
    }

    /// <param name="records">A key without a lease may be repeated; its last record counts.</param>
    public void Add(IEnumerable<LoadedRecord> records) => Write(batch =>
    {
        foreach (((ReadOnlyMemory<byte> key, RecordHeader header, ReadOnlyMemory<byte> value), long ttl) in records)
        {
            batch.Put(key.Span, header, value.Span);
            if (header.Lease == 0) continue;
            batch.SetLease(header.Lease, ttl, Granted);
            batch.SetLeaseKey(header.Lease, key.Span, hasLease: true);
        }
    });

    /// <summary>Writes the state to a new directory, in the form of a <see cref="TableStore.Checkpoint"/>.</summary>
    /// <param name="revision">At least that of every record.</param>
    public void Complete(long revision, SiteEpoch epoch, string directory)
    {
        // The changes up to the revision are not known, so the chain begins here. No other state has it.
        ChainHash chain = ChainHash.Next(ChainHash.Seed(_incarnation), revision, Guid.NewGuid().ToByteArray());
        AppliedState state = new(0, 0, revision, _incarnation, chain) { Epoch = epoch };
        Write(batch => StoredState.Put(batch, state, hasHistory: false));
        using DatabaseLease lease = _database.Lease();
        _database.Flush();
        string full = Path.GetFullPath(directory);
        string staging = TableDirectory.Stage(full);
        _database.Checkpoint(staging);
        FlushedFile.Write(staging, state);
        DurableFile.MoveDirectory(staging, full);
    }

    public void Dispose() => _database.Dispose();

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
