using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// Removes the history up to a revision from the table's files, see decision 0064. One thread at a time may purge.
public sealed partial class TableStore
{
    private const long NotPurged = -1;

    private readonly Lock _marking = new();
    private volatile Purge? _purge;
    private long _purged;
    private long _skippedIndex;

    /// <summary>The revision of the last <see cref="TryMarkPurged"/> in this directory; null: there was none. Thread-safe.</summary>
    public long? PurgedThrough => Volatile.Read(ref _purged) is not NotPurged and var revision ? revision : null;

    /// <summary>Makes the changes up to a revision unreadable. Their bytes stay until <see cref="TryRewriteFiles"/>. Idempotent.</summary>
    /// <param name="through">From 0 to <see cref="Revision"/>.</param>
    public void DeleteHistory(long through, CancellationToken cancellationToken)
    {
        ArgumentOutOfRangeException.ThrowIfGreaterThan(through, Revision);
        if (_purge is { Sequence: > 0 } begun && begun.Through >= through) return;
        using DatabaseLease lease = _database.Lease();
        Purge purge = _purge = new Purge(through);
        lock (_writing)
        {
            _durability.ThrowIfFailed();
            using var batch = (TableBatch)NewBatch();
            long floor = Math.Max(_changelog.Floor, through + 1);
            Volatile.Write(ref _savesBefore, Math.Max(_savesBefore, floor));
            _history.StartSweep(through, batch);
            // From 0: DeleteFiles may have dropped an earlier range tombstone, and left some of the records that it covered.
            _changelog.PrepareCompaction(batch, from: 0, floor);
            _changelog.Raise(floor);
            _durability.Write(batch);
        }

        while (IsSweepingHistory)
        {
            cancellationToken.ThrowIfCancellationRequested();
            CompactChangelog(ChangelogLimits.Unlimited);
        }

        Flush();
        purge.Sequence = _database.Sequence;
    }

    /// <summary>Rewrites all files after <see cref="DeleteHistory"/>, once. Blocks meanwhile; reads and writes continue.</summary>
    /// <returns>False: a reader still holds deleted records or former files. Call again later.</returns>
    /// <exception cref="StorageException">It failed: the node must stop.</exception>
    public bool TryRewriteFiles(CancellationToken cancellationToken)
    {
        Purge purge = _purge ?? throw new InvalidOperationException("No history was deleted.");
        using DatabaseLease lease = _database.Lease();
        if (purge.FormerFiles is null)
        {
            if (_database.HasSnapshotBefore(purge.Sequence)) return false;
            _database.RewriteFiles(cancellationToken);
            // The MANIFEST lists the first and last key of each former file.
            _database.RollManifest(FlushAppliedState);
            purge.FormerFiles = _database.UnusedFiles();
        }

        purge.FormerFiles.IntersectWith(_database.UnusedFiles());
        return purge.FormerFiles.Count == 0;
    }

    /// <summary>Records that this node has no other copy of that history either. Durable when it returns.</summary>
    /// <param name="logIndex">The Raft log's files have no entry up to this index.</param>
    /// <returns>False: a later entry may repeat that history.</returns>
    public bool TryMarkPurged(long through, long logIndex)
    {
        lock (_marking)
        {
            if (_skippedIndex > logIndex) return false;
            PurgedFile.Write(Directory, [through]);
            Volatile.Write(ref _purged, through);
            _purge = null;
            return true;
        }
    }

    /// <summary>
    /// Notes a Raft log entry whose batch was not applied. A late duplicate brings purged values back into the log, so the table no longer
    /// counts as purged. Durable when it returns. Thread-safe.
    /// </summary>
    public void NoteSkipped(long index, ReplicatedBatch batch)
    {
        lock (_marking)
        {
            _skippedIndex = index;
            // An erased table is purged through revision 0, and may have no batch at all.
            if (_purged != 0 && _purged <= batch.Before) return;
            PurgedFile.Write(Directory, []);
            Volatile.Write(ref _purged, NotPurged);
        }
    }

    private void FlushAppliedState()
    {
        lock (_writing)
        {
            using var batch = (TableBatch)NewBatch();
            StoredState.Put(batch, Applied, HasKeptHistory());
            _durability.Write(batch);
        }

        Flush();
    }

    /// <summary>The progress of a purge. After a crash it starts again.</summary>
    private sealed record Purge(long Through)
    {
        /// <summary>RocksDB's sequence number after all deletions; 0 until they are flushed.</summary>
        public long Sequence { get; set; }

        /// <summary>Null until the files are rewritten.</summary>
        public HashSet<string>? FormerFiles { get; set; }
    }
}
