using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>Suspends and resumes the compactions of a table. One thread at a time may do so, and it must keep the database open.</summary>
internal sealed class CompactionSwitch
{
    // Odd while an abort is in progress.
    private int _abortSequence;

    internal bool IsSuspended { get; private set; }

    /// <summary>Aborts the running compactions, which deletes their output, and lets RocksDB start no others.</summary>
    internal void Suspend(TableDatabase database)
    {
        Interlocked.Increment(ref _abortSequence);
        rocksdb_disable_manual_compaction(database.DangerousGetHandle());
        bool isAborted = TryAbort(database.DangerousGetHandle());
        // Unlike an abort, this option also keeps RocksDB from stalling writes until a compaction has run.
        SetSuspended(database, isSuspended: true);
        if (isAborted)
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

    private static bool TryAbort(nint database)
    {
        try
        {
            rocksdb_abort_all_compactions(database);
            return true;
        }
        catch (EntryPointNotFoundException)
        {
            // RocksDB's library for Windows does not export the function.
            return false;
        }
    }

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
