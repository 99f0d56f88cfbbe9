using System.Buffers.Binary;
using Regatta.Raft.Loop;
using Regatta.Security.Connections;
using Regatta.Storage;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;

namespace Regatta.RaftLog.Log;

/// <summary>
/// Stores the Raft logs of all groups of this node in one RocksDB, so that one sync serves all tables. Any thread may read; writes go
/// through one <see cref="RaftLogWriter"/>.
/// </summary>
internal sealed class RaftLogStore : IDisposable
{
    public const string RecoveryAdvice =
        "Nothing was changed. If files were moved or a volume is not mounted, put them back. "
            + "If peers or an upstream have the data, empty the data directory except for join/, and start the node. "
            + "Otherwise promote another site, or restore a backup. "
            + "If only log/SYNCED or log/OPENED is bad, you can also delete it, and keep what the log has with `regatta site recover`.";

    private const int VerifyStepBytes = 1 << 20;
    private const int MinWalAllocationBytes = 1 << 20;

    /// <summary>Entries of small writes stay below this, so a site with only such writes has no blob files.</summary>
    private const int MinSeparateEntryBytes = 64 << 10;

    private static readonly byte[] MaxKey = LogKey.Of(long.MaxValue, long.MaxValue);

    private readonly LogDatabase _database;
    private bool _separatesLargeEntries;
    private readonly SyncCountFile _syncCountFile;
    private readonly RaftLogWriter _writer;

    /// <summary>
    /// The database's reference count: one for each read in progress, and one for the store itself. <c>Dispose</c> waits for the count to
    /// reach zero, because reading a closed RocksDB crashes the process.
    /// </summary>
    private readonly CountdownEvent _refCount = new(1);
    private volatile bool _isClosing;
    private volatile string? _damage;
    private bool _disposed;

    private RaftLogStore(
        LogDatabase database, SyncCountFile syncCountFile, string directory, RaftLogOptions options, FailStop failStop,
        Action? beforeWrite, RaftEventTrace? trace)
    {
        _database = database;
        _syncCountFile = syncCountFile;
        Directory = directory;
        Options = options;
        Trace = trace;
        CommitIndexes = new PositionFile(Path.Combine(directory, "COMMITTED"));
        UnsyncedBytesBudget = new ByteBudget(options.MaxPendingBytes);
        _writer = new RaftLogWriter(database, directory, syncCountFile, UnsyncedBytesBudget, failStop, beforeWrite, trace);
    }

    public string Directory { get; }

    public RaftLogOptions Options { get; }

    /// <summary>The error of a read that has found a damaged file or record, or null if none has.</summary>
    public string? Damage => _damage;

    /// <summary>The trace of Raft events, or null if tracing is off.</summary>
    public RaftEventTrace? Trace { get; }

    public long GroupCommitCount => _syncCountFile.Count;

    /// <summary>The exact count when the log was opened. After a power loss, <see cref="GroupCommitCount"/> can start lower.</summary>
    public long GroupCommitCountAtOpen { get; private set; }

    /// <summary>Each group's commit index, tagged with that entry's term. See <see cref="EntryLog.StoreCommitIndex"/>.</summary>
    public PositionFile CommitIndexes { get; }

    /// <summary>
    /// Limits the total size of unsynced entries. Callers reserve bytes before they create a record, and the writer releases them after the
    /// sync.
    /// </summary>
    internal ByteBudget UnsyncedBytesBudget { get; }

    /// <inheritdoc cref="RaftLogWriter.CurrentPassDuration"/>
    public TimeSpan CurrentPassDuration => _writer.CurrentPassDuration;

    /// <inheritdoc cref="RaftLogWriter.IsSyncSlow"/>
    public bool IsSyncSlow => _writer.IsSyncSlow;

    /// <param name="trace">An optional trace of Raft events. The caller keeps ownership of it.</param>
    /// <exception cref="InvalidDataException">A file is damaged: a checksum does not match, or a write-ahead log is truncated.</exception>
    /// <exception cref="IOException">The files cannot be read or written.</exception>
    public static RaftLogStore Open(
        string directory, RaftLogOptions options, FailStop failStop, Action? beforeWrite = null, RaftEventTrace? trace = null)
    {
        System.IO.Directory.CreateDirectory(directory);
        if ((WalHeaderCheck.FindDamage(directory) ?? ManifestSeal.FindDamage(directory)) is { } damage)
            throw DamageError(directory, damage);
        // Opening replaces the stored options, after which a crash would make the missing seal look like a loss.
        if (ManifestSeal.WasNeverSealed(directory))
            ManifestSeal.Write(directory);
        SyncCountFile syncCountFile = SyncCountFile.Open(directory);
        string? newestWal = DamagedWalFinder.FindNewest(directory);
        RaftLogStore? store = null;
        try
        {
            // An empty file has no block yet, and the write-ahead log's advance allocation can take all that are free.
            if (syncCountFile.Count == 0)
            {
                syncCountFile.Advance(0);
                // From now on, an empty file means damage.
                syncCountFile.Sync();
            }

            LogDatabase database = new(directory, options.BlockCacheBytes, BuildSettings(options, FreeSpace.BytesAvailable(directory)));
            store = new RaftLogStore(database, syncCountFile, directory, options, failStop, beforeWrite, trace);
            database.VerifyBlobFilesExist();
            long groupCommits = store.VerifyGroupCommitCount(newestWal);
            ManifestSeal.Write(directory);
            // This empty write allocates the write-ahead log. Later, that could take the space of a table that is being opened.
            database.Write();
            store.GroupCommitCountAtOpen = groupCommits;
            trace?.RecordStarted(groupCommits);
            store._writer.Start(groupCommits);
            return store;
        }
        catch (Exception e)
        {
            store?.Dispose();
            syncCountFile.Dispose();
            throw e is StorageException ? OpenError(directory, e) : e;
        }
    }

    /// <summary>
    /// Throws if a log that was opened before has lost all its files, or one that shows whether the others are complete.
    /// <see cref="Open"/> would create these files again, and so hide the loss. Changes nothing.
    /// </summary>
    /// <exception cref="InvalidDataException">A file is lost.</exception>
    public static void ThrowIfFilesAreLost(string directory)
    {
        if (!System.IO.Directory.EnumerateFiles(directory).Any())
            throw DamageError(directory, "all its files are missing");
        if ((ManifestSeal.FindLoss(directory) ?? SyncCountFile.FindLoss(directory)) is { } loss)
            throw DamageError(directory, loss);
    }

    /// <summary>
    /// Deletes the files of a log whose creation a crash has interrupted, because RocksDB may refuse them. Call it only if the log cannot
    /// hold a vote or an entry.
    /// </summary>
    public static void DeleteIfHalfCreated(string directory)
    {
        if (!ManifestSeal.Exists(directory))
            Array.ForEach(System.IO.Directory.GetFiles(directory), File.Delete);
    }

    public Task Enqueue(params ReadOnlySpan<LogOp> ops) => _writer.Enqueue(ops);

    /// <summary>
    /// Completes when all queued writes are synced, and thus visible to reads. See <see cref="RaftLogWriter.WaitForSyncAsync"/>.
    /// </summary>
    public Task WaitForSyncAsync() => _writer.WaitForSyncAsync();

    /// <inheritdoc cref="RaftLogWriter.AttachLoop"/>
    public void AttachLoop(ConsensusLoop loop) => _writer.AttachLoop(loop);

    /// <inheritdoc cref="RaftLogWriter.Wake"/>
    public void WakeWriter() => _writer.Wake();

    /// <summary>Atomically deletes all records of a Raft group. Completes when the deletion is synced.</summary>
    public Task DropAsync(long group)
    {
        CommitIndexes.Remove(group);
        return Enqueue(LogOp.Delete(group, LogKey.HardStateIndex, long.MaxValue - 1));
    }

    /// <summary>Returns the record of the <see cref="DiskPosition"/>, or null if the log has none.</summary>
    public byte[]? ReadDiskRecord() => Get(LogKey.SyncCounterGroup, LogKey.DiskRecordIndex);

    /// <summary>Returns the ids of all Raft groups that have records in this store, in ascending order.</summary>
    public List<long> ListGroups()
    {
        List<long> groups = [];
        for (int previousCount = -1; previousCount < groups.Count;)
        {
            previousCount = groups.Count;
            Scan("its list of groups", LogKey.Of(groups.LastOrDefault(LogKey.SyncCounterGroup) + 1, 0), MaxKey, (key, _) =>
            {
                groups.Add(LogKey.ReadGroup(key));
                return false;
            });
        }

        return groups;
    }

    /// <summary>Returns null if the log has no record of the group.</summary>
    /// <exception cref="InvalidDataException">The record is damaged.</exception>
    public HardState? ReadHardState(long group)
    {
        byte[]? record = Get(group, LogKey.HardStateIndex);
        if (record is null)
            return null;
        if (HardState.Decode(record, group, out HardState state) is { } fault)
            throw RecordDamage(DamageError(group, "the record of term, vote and snapshot index", fault));
        return state;
    }

    /// <summary>Reads one entry's record and verifies its checksum.</summary>
    /// <exception cref="InvalidDataException">The entry is missing or damaged.</exception>
    public byte[] ReadEntry(long group, long index)
    {
        byte[] record = Get(group, index) ?? throw DamageError(group, $"entry {index}", "it is missing");
        return VerifyRecord(record, group, index);
    }

    /// <summary>
    /// Calls <c>visit</c> for each record from index <paramref name="from"/> through <paramref name="to"/>, in order, until it returns
    /// false. Checksums are verified, but missing records are skipped silently, so the caller must check for gaps.
    /// </summary>
    /// <exception cref="InvalidDataException">A record is damaged.</exception>
    public void Scan(long group, long from, long to, Func<long, byte[], bool> visit) => Scan(
        $"group {group}", LogKey.Of(group, from), LogKey.Of(group, to + 1),
        (key, record) => visit(LogKey.ReadIndex(key), VerifyRecord(record.ToArray(), group, LogKey.ReadIndex(key))));

    public InvalidDataException DamageError(long group, string subject, string fault) =>
        DamageError(Directory, $"group {group}, {subject}: {fault}");

    public static InvalidDataException DamageError(string directory, string reason) =>
        new($"The Raft log in '{directory}' is damaged: {reason}. {RecoveryAdvice}");

    /// <summary>Removes the advice for operators from an error message, because the node repairs the log itself.</summary>
    public static string WithoutAdvice(string message) => message.Replace(" " + RecoveryAdvice, "", StringComparison.Ordinal);

    /// <summary>
    /// Checks all records against their checksums. That includes deleted ones, because a compaction would fail on them. Each step reads
    /// about a megabyte and returns its size in bytes. Nothing is held between steps, so the caller can pause.
    /// </summary>
    /// <exception cref="InvalidDataException">The log is damaged. <see cref="Damage"/> then says so too.</exception>
    /// <exception cref="StorageException">The log cannot be read for another reason.</exception>
    public IEnumerable<long> VerifyChecksumsInSteps()
    {
        for (byte[]? next = LogKey.Of(LogKey.SyncCounterGroup, 0); next is not null;)
        {
            (byte[]? nextKey, long bytes) = VerifyFrom(next);
            next = nextKey;
            yield return bytes;
        }
    }

    /// <summary>
    /// Keeps large entries in blob files from now on, so that no compaction of the log rewrites them. Idempotent. Call it only from storage
    /// version 13 on: a purge by an earlier build would miss those files.
    /// </summary>
    public void SeparateLargeEntries()
    {
        if (Interlocked.Exchange(ref _separatesLargeEntries, true))
            return;
        using DatabaseRef reference = new(this);
        _database.EnableBlobFiles(MinSeparateEntryBytes);
    }

    public string? GetBackgroundError()
    {
        using DatabaseRef reference = new(this);
        if (_database.BackgroundErrorCount is > 0 and var count)
            return $"The database of the Raft log in '{Directory}' reports {count} background error(s); see the file LOG there.";
        return null;
    }

    /// <summary>Reclaims the disk space that deleted entries still occupy.</summary>
    /// <exception cref="StorageException">RocksDB failed to flush. <see cref="GetBackgroundError"/> also reports this failure.</exception>
    public void ReleaseSpace()
    {
        using DatabaseRef reference = new(this);
        _database.ReleaseSpace(LogKey.Of(LogKey.SyncCounterGroup, 0), MaxKey);
    }

    /// <summary>
    /// Rewrites the log's files to physically remove the deleted entries of a range of groups. Blocks until done. The entries can still
    /// exist in obsolete files that have not been deleted yet. See <see cref="ListUnusedFiles"/>.
    /// </summary>
    /// <exception cref="StorageException">The rewrite failed. <see cref="GetBackgroundError"/> also reports this failure.</exception>
    public void RewriteFiles(long firstGroup, long lastGroup, CancellationToken cancellationToken)
    {
        using DatabaseRef reference = new(this);
        _database.RewriteFiles(LogKey.Of(firstGroup, 0), LogKey.Of(lastGroup, long.MaxValue), cancellationToken);
    }

    /// <inheritdoc cref="LogDatabase.ListUnusedFiles"/>
    public HashSet<string> ListUnusedFiles()
    {
        using DatabaseRef reference = new(this);
        return _database.ListUnusedFiles(Directory);
    }

    /// <summary>
    /// Syncs all queued writes, waits for running reads to finish, and closes the database. Later reads throw
    /// <see cref="ObjectDisposedException"/>.
    /// </summary>
    public void Dispose()
    {
        if (_disposed)
            return;
        _disposed = true;
        // Stop the writer before refusing reads, because its thread also reads the log.
        _writer.Dispose();
        _isClosing = true;
        _refCount.Signal();
        _refCount.Wait();
        _database.Dispose();
        _syncCountFile.Dispose();
        CommitIndexes.Dispose();
    }

    private static string[] BuildSettings(RaftLogOptions options, long freeBytes) =>
    [
        "create_if_missing=true", "paranoid_checks=true", "compression=kNoCompression",
        $"write_buffer_size={options.WriteBufferBytes}", $"max_write_buffer_number={options.MaxWriteBuffers}",
        // RocksDB allocates up to this much of its write-ahead log in advance. If that does not fit, ext4 gives it every free block.
        $"max_total_wal_size={Math.Min(options.MaxTotalWalBytes, Math.Max(freeBytes / 4, MinWalAllocationBytes))}",
        $"max_open_files={options.MaxOpenFiles}",
        // A compaction allocates each file in advance, also on a nearly full disk.
        "target_file_size_base=16M", "block_based_table_factory.block_size=32K",
        // Each group appends to its own key range. This hint lets RocksDB search for the insert position from the group's last inserted
        // key.
        $"memtable_insert_with_hint_prefix_extractor=fixed:{sizeof(long)}", "allow_concurrent_memtable_write=false",
        "info_log_level=WARN_LEVEL", "keep_log_file_num=2", "stats_dump_period_sec=0",
        // Limit the size of RocksDB's LOG and MANIFEST files. By default, LOG is unlimited and MANIFEST can grow to 1 GiB.
        "max_log_file_size=1M", "max_manifest_file_size=4M",
        // Do not use RocksDB's default mode, kPointInTimeRecovery. It silently drops all records that follow a corrupt byte.
        "wal_recovery_mode=kTolerateCorruptedTailRecords",
        "avoid_flush_during_recovery=false", "avoid_flush_during_shutdown=true",
        "track_and_verify_wals_in_manifest=true", "track_and_verify_wals=true",
    ];

    private static Exception OpenError(string directory, Exception cause)
    {
        if (cause is not StorageCorruptionException)
            return new IOException($"The Raft log in '{directory}' cannot be opened: {cause.Message}", cause);
        return new InvalidDataException(
            $"The Raft log in '{directory}' is damaged: {cause.Message}{DescribeDamagedFile(directory, cause)}. {RecoveryAdvice}", cause);
    }

    private static string DescribeDamagedFile(string directory, Exception cause)
    {
        if (!cause.Message.Contains(directory, StringComparison.Ordinal) && DamagedWalFinder.FindDamaged(directory) is { } path)
            return $" in the file '{path}'";
        return "";
    }

    /// <summary>Throws if the database has fewer group commits than <c>SyncCountFile</c>, because then synced writes were lost.</summary>
    /// <param name="newestWal">
    /// The file to name in the error: the write-ahead log that was newest before the database was opened. Null if there was none.
    /// </param>
    private long VerifyGroupCommitCount(string? newestWal)
    {
        byte[]? record = Get(LogKey.SyncCounterGroup, 0);
        long groupCommits = record is null ? 0 : BinaryPrimitives.ReadInt64LittleEndian(record);
        if (groupCommits >= _syncCountFile.Count)
            return groupCommits;
        throw new InvalidDataException(
            $"The Raft log in '{Directory}' is damaged: it ends with sync {groupCommits}, but sync {_syncCountFile.Count} was completed. "
            + (newestWal is null ? "Its newest write-ahead log (*.log) is missing" : $"The end of the file '{newestWal}' is damaged")
            + $". {RecoveryAdvice}");
    }

    private (byte[]? Next, long Bytes) VerifyFrom(byte[] start)
    {
        using DatabaseRef reference = new(this);
        byte[]? next = null;
        long bytes = 0;
        try
        {
            _database.Scan(start, MaxKey, withDeleted: true, (key, record) =>
            {
                (long group, long index) = (LogKey.ReadGroup(key), LogKey.ReadIndex(key));
                string? fault = (group, index) switch
                {
                    (LogKey.SyncCounterGroup, _) => null,
                    (_, LogKey.HardStateIndex) => HardState.Decode(record, group, out _),
                    _ => LogRecord.FindDamage(record, group, index),
                };
                if (fault is not null)
                    throw RecordDamage(DamageError(group, $"index {index}", fault));
                bytes += key.Length + record.Length;
                next = bytes < VerifyStepBytes ? null : LogKey.Of(group, index + 1);
                return next is null;
            });
            return (next, bytes);
        }
        catch (StorageCorruptionException e)
        {
            throw RecordDamage(DamageError(Directory, e.Message));
        }
    }

    private InvalidDataException RecordDamage(InvalidDataException error, StorageException? cause = null)
    {
        if (cause is null or StorageCorruptionException)
            _damage ??= error.Message;
        return error;
    }

    private byte[]? Get(long group, long index)
    {
        using DatabaseRef reference = new(this);
        try
        {
            return _database.Get(LogKey.Of(group, index));
        }
        catch (StorageException e)
        {
            throw RecordDamage(DamageError(group, $"index {index}", e.Message), e);
        }
    }

    private byte[] VerifyRecord(byte[] record, long group, long index)
    {
        if (LogRecord.FindDamage(record, group, index) is { } fault)
            throw RecordDamage(DamageError(group, $"entry {index}", fault));
        return record;
    }

    private void Scan(string subject, byte[] start, byte[] end, Func<ReadOnlySpan<byte>, ReadOnlySpan<byte>, bool> visit)
    {
        using DatabaseRef reference = new(this);
        try
        {
            _database.Scan(start, end, withDeleted: false, visit);
        }
        catch (StorageException e)
        {
            throw RecordDamage(
                new($"The Raft log in '{Directory}' is damaged while reading {subject}: {e.Message} {RecoveryAdvice}", e), e);
        }
    }

    /// <summary>Keeps the database open until disposed.</summary>
    private readonly ref struct DatabaseRef
    {
        private readonly CountdownEvent _refCount;

        public DatabaseRef(RaftLogStore store)
        {
            ObjectDisposedException.ThrowIf(store._isClosing || !store._refCount.TryAddCount(), store);
            _refCount = store._refCount;
        }

        public void Dispose() => _refCount.Signal();
    }
}
