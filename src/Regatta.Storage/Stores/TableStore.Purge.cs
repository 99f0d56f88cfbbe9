using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part of the class purges a table: it physically removes old revisions from the files. Only one thread may purge at a time. See
// docs/design/storage.md#purging-history.
public sealed partial class TableStore
{
    private const long NotPurged = -1;

    private readonly Lock _purgeMarkLock = new();
    private volatile PurgeProgress? _purge;
    private long _purgedThrough;
    private long _skippedBatchIndex;

    /// <summary>
    /// The revision up to which history has been physically removed, as recorded by <see cref="TryMarkPurged"/>. Null if no purge is
    /// recorded. Thread-safe.
    /// </summary>
    public long? PurgedThrough => Volatile.Read(ref _purgedThrough) is not NotPurged and var revision ? revision : null;

    /// <summary>
    /// Deletes the table's history up to the given revision. The data becomes unreadable, but stays on disk until
    /// <see cref="TryRewriteFiles"/> removes it. Idempotent.
    /// </summary>
    /// <param name="through">The last revision to delete, from 0 to <see cref="Revision"/>.</param>
    public void DeleteHistory(long through, CancellationToken cancellationToken)
    {
        ArgumentOutOfRangeException.ThrowIfGreaterThan(through, Revision);
        if (_purge is { RocksSequenceAfterDeletes: > 0 } runningPurge && runningPurge.ThroughRevision >= through) return;
        using DatabasePin pin = _database.Pin();
        PurgeProgress purge = _purge = new PurgeProgress(through);
        lock (_writeLock)
        {
            _writer.ThrowIfFailed();
            using var batch = (TableBatch)NewBatch();
            long floor = Math.Max(_changelog.FloorRevision, through + 1);
            Volatile.Write(ref _saveValuesBeforeRevision, Math.Max(_saveValuesBeforeRevision, floor));
            _history.StartSweep(through, batch);
            // Start at revision 0, because changelog records that were deleted earlier may need a new range tombstone. DeleteFiles can drop
            // the SST file with the old tombstone while the records remain in other files.
            _changelog.PrepareCompaction(batch, from: 0, floor);
            _changelog.RaiseFloor(floor);
            _writer.Write(batch);
        }

        do
        {
            cancellationToken.ThrowIfCancellationRequested();
            CompactChangelog(ChangelogLimits.Unlimited);
        }
        while (IsSweepingHistory);

        Flush();
        purge.RocksSequenceAfterDeletes = _database.LatestSequence;
    }

    /// <summary>
    /// Rewrites all files to physically remove what <see cref="DeleteHistory"/> deleted. Blocks the caller, but not reads and writes. A
    /// repeated call does not rewrite them again.
    /// </summary>
    /// <returns>False if a reader still holds deleted records or old files, or the disk became full. Call again later.</returns>
    /// <exception cref="StorageException">The rewrite failed, and the node must stop.</exception>
    public bool TryRewriteFiles(CancellationToken cancellationToken)
    {
        PurgeProgress purge = _purge ?? throw new InvalidOperationException("No history was deleted.");
        using DatabasePin pin = _database.Pin();
        if (purge.ObsoleteFiles is null)
        {
            if (_database.HasSnapshotBefore(purge.RocksSequenceAfterDeletes)) return false;
            if (!_compactions.TryRun(() => _database.RewriteFiles(cancellationToken))) return false;
            // Start a new MANIFEST, because the old one still contains the first and last key of each old file.
            _database.RollManifest(FlushAppliedState);
            purge.ObsoleteFiles = _database.ListUnusedFiles();
        }

        purge.ObsoleteFiles.IntersectWith(_database.ListUnusedFiles());
        return purge.ObsoleteFiles.Count == 0;
    }

    /// <summary>Durably records that this node no longer has any copy of the table's history up to the given revision.</summary>
    /// <param name="logIndex">The index up to which entries have been physically removed from the Raft log.</param>
    /// <returns>
    /// False if the Raft log still holds a batch from another site that was skipped instead of applied. Such a batch might repeat the
    /// purged revisions, so the purge is not recorded.
    /// </returns>
    public bool TryMarkPurged(long through, long logIndex)
    {
        lock (_purgeMarkLock)
        {
            if (_skippedBatchIndex > logIndex) return false;
            CompletedPurgesFile.Write(Directory, [through]);
            Volatile.Write(ref _purgedThrough, through);
            _purge = null;
            return true;
        }
    }

    /// <summary>Records that a batch of changes from another site is in the Raft log but was not applied. Thread-safe.</summary>
    /// <remarks>
    /// If the batch contains revisions that were already purged, their values are now on disk again, in the Raft log. In that case, this
    /// method durably marks the table as not purged.
    /// </remarks>
    public void RecordSkippedBatch(long index, ReplicatedBatch batch)
    {
        lock (_purgeMarkLock)
        {
            _skippedBatchIndex = index;
            // The purge still holds if the batch starts after the last purged revision. The exception is _purgedThrough == 0, which means
            // that the whole table was erased: then any batch puts its data back on disk.
            if (_purgedThrough != 0 && _purgedThrough <= batch.BaseRevision) return;
            CompletedPurgesFile.Write(Directory, []);
            Volatile.Write(ref _purgedThrough, NotPurged);
        }
    }

    private void FlushAppliedState()
    {
        lock (_writeLock)
        {
            using var batch = (TableBatch)NewBatch();
            AppliedStateStorage.Put(batch, Applied, AppliedStateStorage.IsHistoryIndexComplete(_database));
            _writer.Write(batch);
        }

        Flush();
    }

    /// <summary>The progress of a running purge. It is kept only in memory, so the purge starts over after a crash.</summary>
    private sealed record PurgeProgress(long ThroughRevision)
    {
        /// <summary>
        /// RocksDB's sequence number after the purge's deletes were flushed, or 0 until then. Older RocksDB snapshots may still see the
        /// deleted records.
        /// </summary>
        public long RocksSequenceAfterDeletes { get; set; }

        /// <summary>The obsolete files that RocksDB has yet to delete. Null until the purge has rewritten the files.</summary>
        public HashSet<string>? ObsoleteFiles { get; set; }
    }
}
