using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part of the class serves nodes that are short of disk space. See docs/design/storage.md#full-disks.
public sealed partial class TableStore
{
    // A smaller table's compactions fit in the space that each flush leaves free.
    private const long MinBytesToSuspendCompactions = 1 << 20;

    // RocksDB's own compactions notice an abort only after so many records. Manual ones notice it at once.
    private const long RecordsPerCompactionAbortCheck = 1024;
    private const long HarmlessAbortOverrunBytes = 16 << 20;
    private const long MaxCompactionBytes = 1600 << 20;
    private const int LevelZeroTrigger = 4;

    private readonly CompactionSwitch _compactions;
    private volatile bool _isManualCompactionMode;
    private bool _hasUncompactedDeletes;

    /// <summary>About how many bytes a flush would write now.</summary>
    public long MemtableBytes
    {
        get
        {
            using DatabasePin pin = _database.Pin();
            return _database.SumProperty("rocksdb.cur-size-all-mem-tables");
        }
    }

    /// <summary>Aborts running compactions, and starts none until <see cref="AllowCompactions"/>. Call both from one thread.</summary>
    public void SuspendCompactions()
    {
        using DatabasePin pin = _database.Pin();
        _isManualCompactionMode = false;
        if (_compactions.IsSuspended ? _database.GetProperty(Family.Data, "rocksdb.num-running-compactions") > 0
            : DiskBytes >= MinBytesToSuspendCompactions)
            _compactions.Suspend(_database);
    }

    /// <summary>
    /// Lets the table compact. If RocksDB's own compactions might not stop in time, only <see cref="CompactIfDue"/> does so.
    /// </summary>
    /// <param name="spareBytes">The disk space that compactions may use.</param>
    public void AllowCompactions(long spareBytes)
    {
        using DatabasePin pin = _database.Pin();
        long overrun = _compactions.CanAbort ? EstimateAbortOverrun() : OverrunWithoutAbort(DiskBytes);
        bool isManual = MayFillDisk(overrun, _compactions.IsSuspended ? spareBytes / 2 : spareBytes);
        if (!isManual)
            _compactions.Resume(_database);
        else if (!_compactions.IsSuspended)
            _compactions.Suspend(_database);
        _isManualCompactionMode = isManual;
    }

    /// <summary>Runs the compactions that <see cref="AllowCompactions"/> has taken from RocksDB. Blocks; calls must not overlap.</summary>
    public void CompactIfDue()
    {
        using DatabasePin pin = _database.Pin();
        if (_isManualCompactionMode && IsDue(Family.Changelog))
            _compactions.TryCompact(_database, Family.Changelog);
        if (_isManualCompactionMode && (_hasUncompactedDeletes || IsDue(Family.Data)) && _compactions.TryCompact(_database, Family.Data))
            _hasUncompactedDeletes = false;

        bool IsDue(Family family) => _database.ListFiles().Count(file => file.Family == family && file.Level == 0) >= LevelZeroTrigger;
    }

    /// <summary>Copies a closed table without its history and deleted keys. This changes the source, so pass a checkpoint.</summary>
    /// <exception cref="StorageException">The source is damaged, or the disk cannot be written.</exception>
    public static void CopyCompacted(string source, string target, StorageEnvironment environment, CancellationToken cancellationToken)
    {
        using TableStore store = Open(source, ReadFlushed(source).Incarnation, environment);
        store.SuspendCompactions();
        store.DeleteHistory(store.Revision, cancellationToken);
        store.TryRewriteFiles(cancellationToken);
        store.Checkpoint(target);
    }

    /// <summary>Marks a closed table as a copy whose history up to its revision is omitted, to be fetched later.</summary>
    /// <exception cref="StorageException">The table is damaged, or the disk cannot be written.</exception>
    public static void MarkHistoryOmitted(string directory, StorageEnvironment environment) =>
        RewriteAppliedState(directory, environment, static state => state with
        {
            HistoryOmittedThrough = state.Revision,
            FormatVersion = Math.Max(state.FormatVersion, StorageVersion.OmittedHistory),
        });

    // RocksDB starts a compaction that is due as soon as it opens. One that stopped the node would do so again after each start.
    private static bool MustOpenInManualCompactionMode(string directory, StorageEnvironment environment)
    {
        if (environment.CanAbortCompactions)
            return false;
        long tableBytes = new DirectoryInfo(directory).EnumerateFiles("*.sst").Sum(static file => file.Length);
        return MayFillDisk(OverrunWithoutAbort(tableBytes), FreeSpace.BytesAvailable(directory));
    }

    /// <param name="overrun">How many bytes RocksDB's own compactions can still write after they were suspended.</param>
    private static bool MayFillDisk(long overrun, long spareBytes) => overrun > HarmlessAbortOverrunBytes && spareBytes < overrun;

    // A compaction runs to its end, and by default a second one runs beside it.
    private static long OverrunWithoutAbort(long tableBytes) => 2 * Math.Min(tableBytes, MaxCompactionBytes);

    private long EstimateAbortOverrun()
    {
        long bytes = _database.GetProperty(Family.Data, "rocksdb.live-sst-files-size");
        long recordCount = Math.Max(_database.GetProperty(Family.Data, "rocksdb.estimate-num-keys"), RecordsPerCompactionAbortCheck);
        return Math.Min(bytes / recordCount * RecordsPerCompactionAbortCheck, MaxCompactionBytes);
    }
}
