using System.Buffers.Binary;
using Regatta.Raft.Loop;
using Regatta.Storage.Rocks;
using RocksDbSharp;

namespace Regatta.RaftLog.Log;

/// <summary>
/// Stores the Raft logs of all groups of this node in one RocksDB, so that one sync serves all tables. Any thread may read; writes go
/// through one <see cref="RaftLogWriter"/>.
/// </summary>
internal sealed class RaftLogStore : IDisposable
{
    private const string Advice =
        "Nothing was changed. Restore the data directory from a copy; or, if other nodes have the data, start the node with an empty one.";

    private readonly RocksDb _database;

    /// <summary>The only column family. It is closed with the database; the handle itself leaks a few bytes.</summary>
    private readonly nint _family;
    private readonly Cache _cache;
    private readonly SyncCounter _syncCounter;
    private readonly ReadOptions _verified = new ReadOptions().SetVerifyChecksums(true);
    private readonly RaftLogWriter _writer;

    /// <summary>Running reads, and one until the store is disposed. RocksDB ends the process if a closed database is read.</summary>
    private readonly CountdownEvent _uses = new(1);
    private volatile bool _isClosing;
    private bool _disposed;

    private RaftLogStore(
        RocksDb database, Cache cache, SyncCounter syncCounter, string directory, RaftLogOptions options, FailStop failStop,
        Action? beforeWrite, GroupTrace? trace)
    {
        _database = database;
        _family = Native.Instance.rocksdb_get_default_column_family_handle(database.Handle);
        _cache = cache;
        _syncCounter = syncCounter;
        Directory = directory;
        Options = options;
        Trace = trace;
        Budget = new ByteBudget(options.MaxPendingBytes);
        _writer = new RaftLogWriter(database, directory, syncCounter, Budget, failStop, beforeWrite, trace);
    }

    public string Directory { get; }

    public RaftLogOptions Options { get; }

    /// <summary>Null: no trace is written.</summary>
    public GroupTrace? Trace { get; }

    /// <summary>Number of group commits since the log was created.</summary>
    public long GroupCommits => _syncCounter.Count;

    /// <summary>Limit on the bytes of entries that are not synced. Reserved before a record is created; released by the writer.</summary>
    public ByteBudget Budget { get; }

    /// <param name="trace">Stays the caller's.</param>
    /// <exception cref="InvalidDataException">A file is damaged: a checksum does not match, or a write-ahead log is truncated.</exception>
    /// <exception cref="IOException">The files cannot be read or written.</exception>
    public static RaftLogStore Open(
        string directory, RaftLogOptions options, FailStop failStop, Action? beforeWrite = null, GroupTrace? trace = null)
    {
        System.IO.Directory.CreateDirectory(directory);
        if (RecordHeaders.FindDamage(directory) is { } damage)
            throw new InvalidDataException($"The Raft log in '{directory}' is damaged: {damage}. {Advice}");
        SyncCounter syncCounter = SyncCounter.Open(directory);
        string? newest = WriteAheadLogs.Newest(directory);
        RaftLogStore? store = null;
        try
        {
            Cache cache = Cache.CreateLru((ulong)options.BlockCacheBytes);
            RocksDb database = RocksDb.Open(DatabaseOptions(options, cache), directory);
            store = new RaftLogStore(database, cache, syncCounter, directory, options, failStop, beforeWrite, trace);
            long groupCommits = store.CheckGroupCommits(newest);
            trace?.Began(groupCommits);
            store._writer.Start(groupCommits);
            return store;
        }
        catch (Exception e)
        {
            store?.Dispose();
            syncCounter.Dispose();
            throw e is RocksDbException ? Refused(directory, e) : e;
        }
    }

    /// <summary>Queues one group's steps; see <see cref="RaftLogWriter.Enqueue"/>.</summary>
    public Task Enqueue(params ReadOnlySpan<LogOp> ops) => _writer.Enqueue(ops);

    /// <summary>reads return only what is synced. See <see cref="RaftLogWriter.Settled"/>.</summary>
    public Task Settled() => _writer.Settled();

    /// <inheritdoc cref="RaftLogWriter.Host"/>
    public void Host(ConsensusLoop loop) => _writer.Host(loop);

    /// <inheritdoc cref="RaftLogWriter.Wake"/>
    public void Wake() => _writer.Wake();

    /// <summary>Deletes all records of a group in one group commit.</summary>
    public Task DropAsync(long group) => Enqueue(LogOp.Delete(group, LogKey.HardState, long.MaxValue - 1));

    /// <summary>All groups that have a record here, in order of their ids.</summary>
    public List<long> Groups()
    {
        List<long> groups = [];
        using Use use = new(this);
        using Iterator iterator = _database.NewIterator(readOptions: _verified);
        for (iterator.Seek(LogKey.Of(LogKey.GroupCommits + 1, 0)); iterator.Valid(); iterator.Seek(LogKey.Of(groups[^1] + 1, 0)))
            groups.Add(LogKey.Group(iterator.GetKeySpan()));
        Check(iterator, "its list of groups");
        return groups;
    }

    /// <summary>Null if the group is unknown.</summary>
    /// <exception cref="InvalidDataException">The record is damaged.</exception>
    public HardState? ReadHardState(long group)
    {
        byte[]? record = Get(group, LogKey.HardState);
        if (record is null)
            return null;
        if (HardState.Decode(record, group, out HardState state) is { } fault)
            throw Damaged(group, "the record of term, vote and snapshot index", fault);
        return state;
    }

    /// <summary>The record of one entry, verified.</summary>
    /// <exception cref="InvalidDataException">It is missing or damaged.</exception>
    public byte[] ReadEntry(long group, long index)
    {
        byte[] record = Get(group, index) ?? throw Damaged(group, $"entry {index}", "it is missing");
        return Verified(record, group, index);
    }

    /// <summary>
    /// Visits the verified records from <paramref name="from"/> to <paramref name="to"/> in order until the visitor returns false. The
    /// visitor must detect gaps.
    /// </summary>
    /// <exception cref="InvalidDataException">A record is damaged.</exception>
    public void Scan(long group, long from, long to, Func<long, byte[], bool> visit)
    {
        using Use use = new(this);
        ReadOptions bounded = new ReadOptions().SetVerifyChecksums(true).SetFillCache(false).SetIterateUpperBound(LogKey.Of(group, to + 1));
        using Iterator iterator = _database.NewIterator(readOptions: bounded);
        for (iterator.Seek(LogKey.Of(group, from)); iterator.Valid(); iterator.Next())
        {
            long index = LogKey.Index(iterator.GetKeySpan());
            if (!visit(index, Verified(iterator.GetValueSpan().ToArray(), group, index)))
                break;
        }

        Check(iterator, $"group {group}");
        GC.KeepAlive(bounded);
    }

    /// <summary>An exception that names directory, group and record.</summary>
    public InvalidDataException Damaged(long group, string what, string fault) =>
        new($"The Raft log in '{Directory}' is damaged: group {group}, {what}: {fault}. {Advice}");

    /// <summary>The error of RocksDB's background work (flush, compaction); null if there is none.</summary>
    public string? BackgroundError()
    {
        using Use use = new(this);
        return _database.GetProperty("rocksdb.background-errors") is { } count && count != "0"
            ? $"The database of the Raft log in '{Directory}' reports {count} background error(s); see the file LOG there."
            : null;
    }

    /// <summary>Releases the disk space of deleted entries.</summary>
    /// <exception cref="RocksDbException">The flush failed. <see cref="BackgroundError"/> reports it, too.</exception>
    public void ReleaseSpace()
    {
        using Use use = new(this);
        _database.Flush(new FlushOptions().SetWaitForFlush(true));
        DeletedKeys.Compact(_database.Handle, _family, LogKey.Of(LogKey.GroupCommits, 0), LogKey.Of(long.MaxValue, long.MaxValue));
    }

    /// <summary>
    /// Writes and syncs what is queued, waits for reads, then closes. Later reads fail with <see cref="ObjectDisposedException"/>.
    /// </summary>
    public void Dispose()
    {
        if (_disposed)
            return;
        _disposed = true;
        // Until its end the writer's thread may read.
        _writer.Dispose();
        _isClosing = true;
        _uses.Signal();
        _uses.Wait();
        _database.Dispose();
        _syncCounter.Dispose();
        GC.KeepAlive(_cache);
    }

    private static DbOptions DatabaseOptions(RaftLogOptions options, Cache cache)
    {
        DbOptions database = new DbOptions()
            .SetCreateIfMissing()
            .SetParanoidChecks()
            .SetCompression(Compression.No)
            .SetWriteBufferSize((ulong)options.WriteBufferBytes)
            .SetMaxWriteBufferNumber(options.WriteBuffers)
            .SetMaxTotalWalSize((ulong)options.MaxTotalWalBytes)
            .SetTargetFileSizeBase(64 << 20)
            .SetMaxOpenFiles(options.OpenFiles)
            .SetInfoLogLevel(InfoLogLevel.Warn)
            .SetKeepLogFileNum(2)
            // By default LOG grows without limit, and MANIFEST up to 1 GiB.
            .SetMaxLogFileSize(1 << 20)
            .SetMaxManifestFileSize(4 << 20)
            .SetStatsDumpPeriodSec(0)
            // PointInTime, the default, would silently drop all records after a flipped byte.
            .SetWalRecoveryMode(Recovery.TolerateCorruptedTailRecords)
            .SetBlockBasedTableFactory(new BlockBasedTableOptions().SetBlockCache(cache).SetBlockSize(32 << 10));
        Native native = Native.Instance;
        native.rocksdb_options_set_avoid_flush_during_recovery(database.Handle, 0);
        native.rocksdb_options_set_avoid_flush_during_shutdown(database.Handle, 1);
        native.rocksdb_options_set_track_and_verify_wals_in_manifest(database.Handle, 1);
        native.rocksdb_options_set_track_and_verify_wals(database.Handle, 1);
        return database;
    }

    private static Exception Refused(string directory, Exception cause) => cause.Message.StartsWith("Corruption", StringComparison.Ordinal)
        ? new InvalidDataException($"The Raft log in '{directory}' is damaged: {cause.Message}{InFile(directory, cause)}. {Advice}", cause)
        : new IOException($"The Raft log in '{directory}' cannot be opened: {cause.Message}", cause);

    private static string InFile(string directory, Exception cause) =>
        !cause.Message.Contains(directory, StringComparison.Ordinal) && WriteAheadLogs.GivenUp(directory) is { } path
            ? $" in the file '{path}'"
            : "";

    /// <param name="newest">The newest write-ahead log before the database was opened, if any.</param>
    private long CheckGroupCommits(string? newest)
    {
        byte[]? record = Get(LogKey.GroupCommits, 0);
        long groupCommits = record is null ? 0 : BinaryPrimitives.ReadInt64LittleEndian(record);
        if (groupCommits >= _syncCounter.Count)
            return groupCommits;
        throw new InvalidDataException(
            $"The Raft log in '{Directory}' is damaged: it ends with sync {groupCommits}, but sync {_syncCounter.Count} was completed. "
            + (newest is null ? "Its newest write-ahead log (*.log) is missing" : $"The end of the file '{newest}' is damaged")
            + $". {Advice}");
    }

    private byte[]? Get(long group, long index)
    {
        using Use use = new(this);
        try
        {
            return _database.Get(LogKey.Of(group, index), readOptions: _verified);
        }
        catch (RocksDbException e)
        {
            throw Damaged(group, $"index {index}", e.Message);
        }
    }

    private byte[] Verified(byte[] record, long group, long index) =>
        LogRecord.Fault(record, group, index) is { } fault ? throw Damaged(group, $"entry {index}", fault) : record;

    private void Check(Iterator iterator, string what)
    {
        try
        {
            // At a damaged block an iterator just ends. Without this check the log would only look shorter.
            Native.Instance.rocksdb_iter_get_error(iterator.Handle);
        }
        catch (RocksDbException e)
        {
            throw new InvalidDataException($"The Raft log in '{Directory}' is damaged while reading {what}: {e.Message} {Advice}", e);
        }
    }

    /// <summary>Keeps the database open until disposed.</summary>
    private readonly ref struct Use
    {
        private readonly CountdownEvent _uses;

        public Use(RaftLogStore store)
        {
            ObjectDisposedException.ThrowIf(store._isClosing || !store._uses.TryAddCount(), store);
            _uses = store._uses;
        }

        public void Dispose() => _uses.Signal();
    }
}
