using Regatta.Core;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part writes the table's files: flushes, checkpoints and merges.
public sealed partial class TableStore
{
    // The database's FilesVersion when MergeSmallFiles last found nothing to merge.
    private long _fullyMergedFilesVersion = -1;

    /// <summary>
    /// The applied index and revision that are on disk. They survive any crash, so the Raft log can be compacted up to that index. They are
    /// also saved in the table's <c>FLUSHED</c> file, so that the store can refuse to open a database that has lost flushed writes.
    /// </summary>
    /// <exception cref="StorageException">The flushed state cannot be read or recorded.</exception>
    public AppliedState Flushed
    {
        get
        {
            using DatabasePin pin = _database.Pin();
            return _writer.GetFlushedState();
        }
    }

    /// <summary>Estimated bytes of the table on disk and in write buffers, changelog included.</summary>
    public long DiskBytes
    {
        get
        {
            using DatabasePin pin = _database.Pin();
            return _database.SumProperty("rocksdb.live-sst-files-size") + _values.FileBytes + MemtableBytes;
        }
    }

    /// <summary>Flushes all column families atomically and waits for it. Writes continue meanwhile.</summary>
    /// <exception cref="StorageException">The flush failed, and the node must stop.</exception>
    public void Flush()
    {
        using DatabasePin pin = _database.Pin();
        Volatile.Write(ref _unflushedDeletionCount, 0);
        _writer.Flush(_ =>
        {
            // Do not delete files during a purge: that could drop the purge's range tombstone before a compaction removes the records it
            // covers.
            if (_purge is null) _changelog.DeleteCompactedFiles();
        });
    }

    /// <summary>
    /// Creates a copy that can be opened as a separate table. The copy contains at least all writes made before this call, and uses hard
    /// links where possible. The directory must not exist yet, and is created atomically.
    /// </summary>
    /// <exception cref="StorageException">The checkpoint failed. If its flush failed, the node must stop.</exception>
    /// <exception cref="IOException">The directory exists, or cannot be written.</exception>
    public void Checkpoint(string directory)
    {
        string fullPath = Path.GetFullPath(directory);
        if (Path.Exists(fullPath)) throw new IOException($"{fullPath} exists: a checkpoint goes into a new directory");
        using DatabasePin pin = _database.Pin();
        // Block writes until the checkpoint is complete. RocksDB does its own flush for a checkpoint, so a write made after our flush would
        // be in the checkpoint's files, but not in the state that we save in FlushedStateFile.
        _writer.FlushExclusive(_writeLock, flushed => AtomicTableDirectory.CreateCheckpoint(fullPath, _database, flushed));
    }

    /// <summary>
    /// Merges small SST files, so that the file count depends on the table's size rather than on the number of flushes. Also adjusts the
    /// table's limit of open files. Call it after flushes, from one thread at a time. It is cheap if no file has changed.
    /// </summary>
    /// <param name="freeBytes">Returns the free disk space. A merge is skipped if it would need more than half of that space.</param>
    /// <returns>True if there might be more files to merge.</returns>
    /// <exception cref="StorageException">The merge failed, and the node must stop.</exception>
    public bool MergeSmallFiles(Func<long> freeBytes)
    {
        using DatabasePin pin = _database.Pin();
        long version = _database.FilesVersion;
        // A merge that reads a damaged block would stop the node.
        if (version == _fullyMergedFilesVersion || Damage is not null) return false;
        List<LiveFile> files = _database.ListFiles();
        LiveFile[][] runs = [.. SstMergePicker.PickMergeRuns(files)];
        (int removedCount, bool hasTried) = (0, false);
        foreach (LiveFile[] run in runs.Where(run => run.Sum(static file => file.Bytes) <= freeBytes() / 2))
            (removedCount, hasTried) = (removedCount + (_database.TryMerge(run) ? run.Length - 1 : 0), true);
        _database.AdjustOpenFileLimit(files.Count - removedCount + _values.FileCount);
        if (runs.Length == 0) _fullyMergedFilesVersion = version;
        return hasTried;
    }

    /// <summary>
    /// Frees as much disk space as possible. Compacts the changelog to <paramref name="limits"/> and rewrites the files that contain
    /// deleted keys. Also flushes the table, so that the Raft log can be compacted.
    /// </summary>
    /// <exception cref="StorageException">A write, flush or compaction failed, and the node must stop.</exception>
    public void ReleaseSpace(ChangelogLimits limits)
    {
        using DatabasePin pin = _database.Pin();
        bool hasDeleted = _database.DeletedSinceCompaction.TryTake(out byte[] first, out byte[] last);
        CompactChangelog(limits);
        Flush();
        _hasUncompactedDeletes |= hasDeleted;
        if (hasDeleted) _database.CompactDeleted(Family.Data, first, last);
    }
}
