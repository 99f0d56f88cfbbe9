using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>Suspends and resumes the compactions of a table. One thread at a time may do so, and it must keep the database open.</summary>
/// <param name="canAbort">See <see cref="StorageEnvironment.CanAbortCompactions"/>.</param>
/// <param name="startsSuspended">Whether the database was opened with its compactions suspended.</param>
internal sealed class CompactionSwitch(bool canAbort, bool startsSuspended)
{
    // Odd while an abort is in progress.
    private int _abortSequence;

    internal bool IsSuspended { get; private set; } = startsSuspended;

    internal bool CanAbort => canAbort;

    /// <summary>
    /// Aborts the running compactions, which deletes their output, and lets RocksDB start no others. Without <see cref="CanAbort"/>, it
    /// aborts only the manual ones.
    /// </summary>
    internal void Suspend(TableDatabase database)
    {
        Interlocked.Increment(ref _abortSequence);
        rocksdb_disable_manual_compaction(database.DangerousGetHandle());
        if (canAbort)
            rocksdb_abort_all_compactions(database.DangerousGetHandle());
        // Unlike an abort, this option also keeps RocksDB from stalling writes until a compaction has run.
        SetSuspended(database, isSuspended: true);
        if (canAbort)
            rocksdb_resume_all_compactions(database.DangerousGetHandle());
        rocksdb_enable_manual_compaction(database.DangerousGetHandle());
        Interlocked.Increment(ref _abortSequence);
    }

    internal void Resume(TableDatabase database) => SetSuspended(database, isSuspended: false);

    /// <summary>Runs a manual compaction. Returns false if it may have been aborted, which RocksDB does not report. Thread-safe.</summary>
    internal bool TryRun(Action compact)
    {
        int startSequence = Volatile.Read(ref _abortSequence);
        compact();
        return startSequence % 2 == 0 && startSequence == Volatile.Read(ref _abortSequence);
    }

    /// <summary>Compacts a whole column family on this thread. Returns false if that may have been aborted. Thread-safe.</summary>
    internal unsafe bool TryCompact(TableDatabase database, Family family) =>
        TryRun(() => rocksdb_compact_range_cf(database.DangerousGetHandle(), database.FamilyHandle(family), null, 0, null, 0));

    private void SetSuspended(TableDatabase database, bool isSuspended)
    {
        if (isSuspended == IsSuspended)
            return;
        IsSuspended = isSuspended;
        string[] values = [isSuspended ? "true" : "false"];
        foreach (Family family in (Family[])[Family.Data, Family.Changelog])
        {
            rocksdb_set_options_cf(
                database.DangerousGetHandle(), database.FamilyHandle(family), 1, ["disable_auto_compactions"], values, out nint error);
            // On a full disk RocksDB changes the option, and then fails to write its OPTIONS file. Nothing reads that file.
            if (error != 0)
                _ = RocksError.TakeMessage(error);
        }
    }
}
