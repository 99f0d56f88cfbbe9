using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>Deletes the separate values that nothing refers to any more, and gives their disk space back.</summary>
/// <remarks>
/// A value is needed while its key has it, and while the changelog has a revision that refers to it. Deleting it frees no space yet:
/// RocksDB removes a blob file once a compaction has seen the deletions of all its values. Callers must keep the database open.
/// </remarks>
internal sealed class ValueCollector(TableDatabase database)
{
    private const int MaxDeletionsPerBatch = 10_000;

    /// <summary>Less garbage is not worth a flush and a compaction.</summary>
    private const long MinGarbageBytes = 1 << 20;

    /// <summary>Deleted values are compacted away once they fill this part of the blob files, or at once if the disk is low.</summary>
    private const int DeletedShareDivisor = 4;

    /// <summary>If the disk is low, blob files are rewritten once this part of them is garbage.</summary>
    private const int LowDiskGarbageDivisor = 16;

    /// <summary>About how many bytes of blob files one step rewrites. It needs that much free space.</summary>
    private const long RewriteBytes = 64 << 20;

    // Each flush adds a blob file. Beyond this many, they are merged if they are smaller than this on average.
    private const int SmallFileCount = 32;
    private const long SmallFileBytes = 2 << 20;

    private volatile bool _hasReleases = database.HasValuesFamily;
    private long _collectedFloor;

    // The deletions that were written before the store was opened are unknown, so the first check compacts.
    private long _deletedBytes = database.HasValuesFamily ? long.MaxValue / 2 : 0;

    /// <summary>Whether <see cref="Collect"/> has stopped at its limit.</summary>
    internal bool IsCollecting { get; private set; }

    /// <summary>The size of the blob files.</summary>
    internal long FileBytes => GetProperty("rocksdb.live-blob-file-size");

    internal int FileCount => (int)GetProperty("rocksdb.num-blob-files");

    /// <summary>Whether so many values were deleted that a flush and <see cref="Compact"/> are due.</summary>
    internal bool HasManyDeletions(bool isDiskLow) =>
        Volatile.Read(ref _deletedBytes) is >= MinGarbageBytes and var bytes && (isDiskLow || bytes >= FileBytes / DeletedShareDivisor);

    /// <summary>
    /// Whether the blob files hold more garbage than live values, or are too many. So rewriting them moves at most one byte for each byte
    /// that it frees, unless the disk is low.
    /// </summary>
    internal bool IsRewriteDue(bool isDiskLow)
    {
        long bytes = FileBytes;
        long garbageBytes = GetProperty("rocksdb.live-blob-file-garbage-size");
        bool hasMuchGarbage = garbageBytes >= MinGarbageBytes && garbageBytes > bytes / (isDiskLow ? LowDiskGarbageDivisor : 2);
        return hasMuchGarbage || FileCount > SmallFileCount + (bytes / SmallFileBytes);
    }

    internal void OnWritten(TableBatch batch) => _hasReleases |= batch.ReleasesValues;

    /// <summary>Adds the deletions of values whose last use is before the floor. The caller holds the store's write lock.</summary>
    /// <param name="floor">The changelog's floor once the batch is written.</param>
    /// <returns>True if the caller must write the batch.</returns>
    internal bool Collect(long floor, TableBatch batch)
    {
        if (!database.HasValuesFamily || (floor == _collectedFloor && !_hasReleases && !IsCollecting)) return false;

        using var releases = new FamilyIterator(
            database, Family.Meta, 0, SeparateValueRecord.ReleaseKey(0, []), SeparateValueRecord.ReleaseKey(floor, []), bounded: true);
        int count = 0;
        for (; count < MaxDeletionsPerBatch && releases.MoveNext(); count++)
        {
            Interlocked.Add(ref _deletedBytes, HistoryRecord.DecodeNumbers(releases.Value, releases.Key, database.Directory).First);
            batch.DeleteRaw(Family.Values, SeparateValueRecord.ValueKeyOf(releases.Key));
            batch.DeleteRaw(Family.Meta, releases.Key);
        }

        (_collectedFloor, _hasReleases, IsCollecting) = (floor, false, count == MaxDeletionsPerBatch);
        return count > 0;
    }

    /// <summary>Removes the blob files whose values are all deleted. Blocks.</summary>
    /// <param name="flush">Flushes the table, because a compaction sees only flushed deletions.</param>
    internal void Compact(Action flush)
    {
        Volatile.Write(ref _deletedBytes, 0);
        flush();
        database.CompactValues(blobShare: 0);
    }

    /// <summary>Moves the live values of the oldest blob files to a new one. Blocks.</summary>
    /// <returns>False if that would need more than half of the free space.</returns>
    /// <exception cref="StorageCorruptionException">One of the files is damaged. Nothing was changed.</exception>
    internal bool TryRewriteOldestFiles(long freeBytes)
    {
        List<LiveFile> oldest = [];
        int fileCount = 0;
        // A compaction that reads a damaged value would stop the node.
        database.RunFileCheck(() =>
        {
            List<LiveFile> files = database.ListBlobFiles();
            long bytes = 0;
            oldest.AddRange(files.TakeWhile(file => (bytes += file.Bytes) - file.Bytes < RewriteBytes && bytes <= freeBytes / 2));
            oldest.ForEach(file => BlobFiles.Verify(database.Directory, file));
            fileCount = files.Count;
        });
        if (oldest.Count == 0) return false;

        // RocksDB rounds the number of files down.
        database.CompactValues(Math.Min((oldest.Count + 0.5) / fileCount, 1));
        return true;
    }

    private long GetProperty(string name) => database.HasValuesFamily ? database.GetProperty(Family.Values, name) : 0;
}
