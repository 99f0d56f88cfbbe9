using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Core.Queries;
using Regatta.Storage.Files;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Stores one table on this node: a RocksDB database with the column families data, changelog and meta. The Raft log serves as its WAL:
/// unflushed writes are applied again from there after a restart. One writer; reads, flushes, checkpoints and compaction from any thread.
/// </summary>
/// <remarks>
/// Disposing without <see cref="Flush"/> loses unflushed writes, like a crash. Open views and running calls keep the
/// files open until they end, see <see cref="Closed"/>; <see cref="EndViews"/> asks them to end.
/// </remarks>
public sealed partial class TableStore : ITableStore, IDisposable
{
    /// <summary>A range read needs some milliseconds to skip this many deleted records.</summary>
    private const int ManyDeletions = 10_000;

    private readonly TableDatabase _database;
    private readonly Changelog _changelog;
    private readonly KeyHistoryIndex _history;
    private readonly LatestView _latest;
    private readonly Durability _durability;
    private readonly PointReadCache _pointReads;
    private readonly Lock _writing = new();
    private TableBatch? _shelf;
    private volatile PublishedState _applied;
    private volatile SizeCounter? _size;

    // The revision that readers see. _pending is set before a write starts, _published after it is done. Both only increase: published <=
    // pending.
    private long _pending;
    private long _published;

    private long _deletions;
    private long _savesBefore;
    private long _leaseChanges;

    // The version of the files in which MergeSmallFiles last found nothing to do.
    private long _mergedVersion = -1;

    private TableStore(TableDatabase database, Changelog changelog, Durability durability, PointReadCache reads, in AppliedState applied)
    {
        _database = database;
        _changelog = changelog;
        _history = new KeyHistoryIndex(database);
        _applied = new PublishedState(applied);
        _durability = durability;
        _pointReads = reads;
        _pending = _published = applied.Revision;
        _latest = new LatestView(database, this);
        _purged = PurgedFile.Read(database.Directory).FirstOrDefault(NotPurged);
    }

    /// <summary>The directory of the table.</summary>
    public string Directory => _database.Directory;

    public AppliedState Applied => _applied.State;

    public ITableView Latest => _latest;

    public long SavesBefore => Volatile.Read(ref _savesBefore);

    public bool KeepsHistory => _history.IsKept;

    /// <summary>Further calls of <see cref="CompactChangelog"/> have old history to delete, also without any write.</summary>
    public bool IsSweepingHistory => _history.IsSweeping;

    public long Compacted => _applied.State.Compacted;

    public bool IsRetiring => _applied.State.IsRetiring;

    public HistoryBreak Break => _applied.State.Break;

    public Staging Staging => _applied.State.Staging;

    public long LeaseChanges => Volatile.Read(ref _leaseChanges);

    public SizeCounter? Size => _size;

    public IReadOnlyList<RevisionTime> Times => _changelog.Times;

    public long Revision => Volatile.Read(ref _published);

    public SiteEpoch Epoch => _applied.State.Epoch;

    /// <summary>Oldest revision in the changelog; 0 when it is empty.</summary>
    public long OldestRevision => _changelog.Floor is var floor && floor <= Revision ? floor : 0;

    /// <summary>
    /// The flushed state, read back from disk. It survives any crash, so the log may be compacted up to it. It is recorded before it is
    /// returned: a store that later opens with less is refused.
    /// </summary>
    /// <exception cref="StorageException">It cannot be read or recorded.</exception>
    public AppliedState Flushed
    {
        get
        {
            using DatabaseLease lease = _database.Lease();
            return _durability.Flushed();
        }
    }

    /// <summary>Estimated bytes of the table on disk and in write buffers, changelog included.</summary>
    public long DiskBytes
    {
        get
        {
            using DatabaseLease lease = _database.Lease();
            long bytes = 0;
            foreach (Family family in (ReadOnlySpan<Family>)[Family.Data, Family.Changelog, Family.Meta])
                bytes += _database.Property(family, "rocksdb.live-sst-files-size")
                    + _database.Property(family, "rocksdb.cur-size-all-mem-tables");
            return bytes;
        }
    }

    /// <summary>True if so many deleted records are in memory that range reads are slow. A flush lets a compaction remove them.</summary>
    public bool HasManyDeletions => Volatile.Read(ref _deletions) >= ManyDeletions;

    /// <summary>
    /// The failure after which nothing can be written: of a write, a flush, or RocksDB's background work; null if there is none. It stays
    /// set, and the node must stop, because its data in memory can never be flushed.
    /// </summary>
    public string? BackgroundError
    {
        get
        {
            using DatabaseLease lease = _database.Lease();
            return _durability.Failure;
        }
    }

    /// <summary>
    /// Opens a table's directory, or creates it if it does not exist. An existing directory must contain a complete table.
    /// </summary>
    /// <exception cref="StorageCorruptionException">Something is missing or damaged. Nothing was changed.</exception>
    /// <exception cref="StorageRefusedException">Open elsewhere, or of another incarnation.</exception>
    public static TableStore Open(string directory, Incarnation incarnation, StorageEnvironment environment)
    {
        ArgumentNullException.ThrowIfNull(environment);
        string full = Path.GetFullPath(directory);
        if (!System.IO.Directory.Exists(full)) TableDirectory.Create(full, incarnation, environment);
        AppliedState flushed = FlushedFile.Read(full);
        if (flushed.Incarnation != incarnation)
            throw new StorageRefusedException(
                $"{full} has incarnation {flushed.Incarnation}, not {incarnation}: it belongs to another table, "
                    + "or to a deleted one of the same name.");
        TableDatabase database = TableDatabase.Open(full, environment, create: false);
        try
        {
            using DatabaseLease lease = database.Lease();
            AppliedState applied = StoredState.Read(database, database.PointOptions);
            FlushedFile.Verify(full, flushed, applied);
            Changelog changelog = Changelog.Load(database, environment, applied.Revision);
            return new TableStore(database, changelog, new Durability(database, flushed), environment.PointReads, applied);
        }
        catch
        {
            database.Dispose();
            throw;
        }
    }

    /// <summary>
    /// Assigns a snapshot of another site to an index of this group's log. The table in <paramref name="directory"/> must be closed.
    /// Durable when it returns; can be repeated after a crash.
    /// </summary>
    /// <param name="index">Index of the entry that installs the snapshot.</param>
    /// <param name="term">The term of that entry.</param>
    /// <exception cref="StorageException">It is damaged, or the disk cannot be written.</exception>
    public static void Rebase(string directory, long index, long term, StorageEnvironment environment) =>
        Rewrite(directory, environment, state => state with { Index = index, Term = term });

    /// <summary>
    /// Makes a copy of a table one of another incarnation, at the beginning of a new log. Otherwise as <see cref="Rebase"/>.
    /// </summary>
    public static void Rename(string directory, Incarnation incarnation, StorageEnvironment environment) =>
        Rewrite(directory, environment, state => state with { Index = 0, Term = 0, Incarnation = incarnation, Epoch = default });

    /// <summary>Creates the state that follows <paramref name="former"/> when it is erased by the entry at that index.</summary>
    public static void CreateErased(string directory, AppliedState former, long index, long term, StorageEnvironment environment)
    {
        TableDirectory.Create(Path.GetFullPath(directory), former.Incarnation, environment);
        Rewrite(directory, environment, state => state with { Index = index, Term = term, Compacted = former.Revision });
    }

    private static void Rewrite(string directory, StorageEnvironment environment, Func<AppliedState, AppliedState> change)
    {
        ArgumentNullException.ThrowIfNull(environment);
        string full = Path.GetFullPath(directory);
        using TableDatabase database = TableDatabase.Open(full, environment, create: false);
        using DatabaseLease lease = database.Lease();
        AppliedState rebased = change(StoredState.Read(database, database.PointOptions)) with { IsRetiring = false };
        var batch = new TableBatch(database, static _ => { });
        // A ring takes over the readers of its staged table, including those that read at an earlier revision.
        StoredState.Put(batch, rebased, hasHistory: rebased.Staging.IsStaged && StoredState.HasHistory(database));
        try
        {
            database.Write(batch.Handle);
        }
        finally
        {
            batch.Destroy();
        }

        database.Flush();
        FlushedFile.Write(full, rebased);
    }

    /// <summary>True if the store is disposed and all reads have ended. Then its directory can be deleted.</summary>
    public bool IsClosed => Closed.IsCompleted;

    /// <summary>
    /// Completes when the store is disposed and all reads have ended. Then its directory can be reopened, moved or deleted.
    /// </summary>
    public Task Closed => _database.Released;

    /// <summary>The flushed state of the table in <paramref name="directory"/>, closed or open; for a checkpoint its state.</summary>
    /// <exception cref="StorageCorruptionException">The record is missing or damaged.</exception>
    public static AppliedState ReadFlushed(string directory) => FlushedFile.Read(Path.GetFullPath(directory));

    /// <summary>Deletes a closed table's directory; no error if there is none. A crash in between is completed at the next start.</summary>
    public static void Drop(string directory) => TableDirectory.Drop(Path.GetFullPath(directory));

    public ITableBatch NewBatch()
    {
        // The batch has handles of the database, so it takes a reference.
        _database.AddReference();
        TableBatch batch = Interlocked.Exchange(ref _shelf, null) ?? new TableBatch(_database, GiveBack);
        batch.Begin();
        batch.Growth = _size is { IsStopped: false } ? new SizeCounter() : null;
        return batch;
    }

    public void Write(ITableBatch batch, in AppliedState next)
    {
        if (batch is not TableBatch own || own.Database != _database)
            throw new ArgumentException("The batch belongs to another store.", nameof(batch));
        own.ThrowIfDisposed();
        using DatabaseLease lease = _database.Lease();
        lock (_writing)
        {
            VerifyStep(own, next);
            StoredState.Put(own, next, KeepsHistory);
            ChangelogMark? mark = _changelog.Prepare(own, next.Revision);
            Volatile.Write(ref _pending, next.Revision);
            _durability.Write(own);
            _changelog.Written(own, next.Revision, mark);
            if (own.HasLeaseChanges) Interlocked.Increment(ref _leaseChanges);
            if (own.Growth is { } growth) _size?.Add(growth.Bytes);
            else _size?.Invalidate();
            Interlocked.Add(ref _deletions, own.Deletions);
            _applied = new PublishedState(next);
            Volatile.Write(ref _published, next.Revision);
        }
    }

    public PointRead Get(ReadOnlySpan<byte> key, bool withValue)
    {
        using DatabaseLease lease = _database.Lease();
        if (!withValue) return GetStored(key, withValue);
        PublishedState state = _applied;
        if (_pointReads.Find(state, Volatile.Read(ref _pending), key) is { } known) return known;
        PointRead read = GetStored(key, withValue);
        _pointReads.Offer(state, key, read);
        return read;
    }

    private PointRead GetStored(ReadOnlySpan<byte> key, bool withValue)
    {
        long published = Volatile.Read(ref _published);
        using (PinnedValue found = _database.Get(Family.Data, _database.PointOptions, key))
        {
            // If the record changed after `published`, its own revision says so.
            if (found.Found)
            {
                RecordHeader header = ValueRecord.Decode(found.Bytes, key, Directory, out ReadOnlySpan<byte> value);
                return new PointRead(Math.Max(published, header.ModRevision), true, header, withValue ? TableView.Copy(value) : default);
            }
        }

        // Absent at `published`, unless a concurrent write has deleted it.
        return Volatile.Read(ref _pending) == published
            ? new PointRead(published, false, default, default)
            : GetFromSnapshot(key, withValue);
    }

    public ITableView OpenView()
    {
        using DatabaseLease lease = _database.Lease();
        long published = Volatile.Read(ref _published);
        var view = new SnapshotView(_database);
        try
        {
            // If no write has begun since `published`, the snapshot has that revision. Otherwise read it from the snapshot.
            view.ShowRevision(Volatile.Read(ref _pending) == published ? published : view.StoredRevision());
            return view;
        }
        catch
        {
            view.Dispose();
            throw;
        }
    }

    public ITableView StartCounting(SizeCounter counter)
    {
        lock (_writing)
        {
            _size = counter;
            return OpenView();
        }
    }

    public ITableView? OpenPast(long revision)
    {
        long stored = Staging.Stored(revision);
        if (stored < OldestReadable) return null;
        var view = (TableView)OpenView();
        // Records that it needs may have been deleted before the view was opened.
        if (stored < OldestReadable)
        {
            view.Dispose();
            return null;
        }

        PastValues values = new(OpenChanges);
        return new PastView(view, revision, range => view.ScanReplaced(range, revision, (key, written, replaced) =>
            values.Find(key, written, replaced)?.Value
                ?? throw new RevisionCompactedException($"the changelog has lost a value of revision {written}")));
    }

    public IReadOnlyList<TableLease> ReadLeases(bool withKeys)
    {
        using DatabaseLease reference = _database.Lease();
        Dictionary<long, List<ReadOnlyMemory<byte>>> keys = withKeys ? KeysOfLeases() : [];
        List<TableLease> leases = [];
        (byte[] start, byte[] end) = HistoryRecord.Leases(ofKeys: false);
        using var granted = new FamilyIterator(_database, Family.Meta, 0, start, end, bounded: true);
        while (granted.MoveNext())
        {
            long id = HistoryRecord.DecodeLeaseKey(granted.Key).Lease;
            (long ttl, long index) = HistoryRecord.DecodeNumbers(granted.Value, granted.Key, Directory);
            leases.Add(new TableLease(id, ttl, index, keys.GetValueOrDefault(id) ?? []));
        }

        return leases;
    }

    public IReadOnlyList<ReadOnlyMemory<byte>> ReadLeaseKeys(long id)
    {
        using DatabaseLease reference = _database.Lease();
        List<ReadOnlyMemory<byte>> keys = [];
        byte[] start = HistoryRecord.LeaseKey(id, default, isOfKey: true);
        using var records = new FamilyIterator(_database, Family.Meta, 0, start, HistoryRecord.Leases(ofKeys: true).End, bounded: true);
        while (records.MoveNext() && records.Key.StartsWith(start))
            keys.Add(HistoryRecord.DecodeLeaseKey(records.Key).UserKey);
        return keys;
    }

    private Dictionary<long, List<ReadOnlyMemory<byte>>> KeysOfLeases()
    {
        Dictionary<long, List<ReadOnlyMemory<byte>>> keys = [];
        (byte[] start, byte[] end) = HistoryRecord.Leases(ofKeys: true);
        using var records = new FamilyIterator(_database, Family.Meta, 0, start, end, bounded: true);
        while (records.MoveNext())
        {
            (long lease, byte[] key) = HistoryRecord.DecodeLeaseKey(records.Key);
            if (!keys.TryGetValue(lease, out List<ReadOnlyMemory<byte>>? of)) keys.Add(lease, of = []);
            of.Add(key);
        }

        return keys;
    }

    /// <summary>What <see cref="KeepHistory"/> was last told, also before the table was closed.</summary>
    public bool HasKeptHistory()
    {
        using DatabaseLease lease = _database.Lease();
        return StoredState.HasHistory(_database);
    }

    /// <summary>
    /// Whether earlier revisions can be read from now on. To be called when the table was opened, before anything is written: changes that
    /// are not noted leave a gap.
    /// </summary>
    public void KeepHistory(bool isKept)
    {
        using DatabaseLease lease = _database.Lease();
        lock (_writing)
        {
            using var batch = (TableBatch)NewBatch();
            if (_history.Open(isKept, _published, batch))
            {
                StoredState.Put(batch, Applied, isKept);
                _durability.Write(batch);
            }

            // Nonzero if there are leases already: their times must be counted.
            Volatile.Write(ref _leaseChanges, ReadLeases(withKeys: false).Count > 0 ? Applied.Index + 1 : 0);
        }
    }

    public ChainRead ReadChain(long revision)
    {
        ArgumentOutOfRangeException.ThrowIfNegative(revision);
        // Read the published revision first: published <= applied.
        ArgumentOutOfRangeException.ThrowIfGreaterThan(revision, Revision);
        AppliedState applied = _applied.State;
        long oldest = Math.Min(_changelog.Floor, applied.Revision);
        if (revision == 0) return new ChainRead(true, default, oldest);
        if (revision == applied.Revision) return new ChainRead(true, applied.Chain, oldest);
        return new ChangelogReader(this, revision, ChangeParts.Effects)
            .Read(1) is ChangelogRead.Records { Items: [StoredChange record, ..] }
            ? new ChainRead(true, ChangeCodec.ReadChain(record.Record), oldest)
            : new ChainRead(false, default, Math.Min(_changelog.Floor, applied.Revision));
    }

    public IChangeReader OpenChanges(long from, ChangeParts parts) => new ChangelogReader(this, from, parts);

    /// <summary>Flushes all column families atomically and waits for it. Writes continue meanwhile.</summary>
    /// <exception cref="StorageException">It failed: the node must stop.</exception>
    public void Flush()
    {
        using DatabaseLease lease = _database.Lease();
        Volatile.Write(ref _deletions, 0);
        _durability.Flush(_ =>
        {
            // Not during a purge: deleting files could drop its range tombstone before a compaction has removed the covered records.
            if (_purge is null) _changelog.DeleteFiles();
        });
    }

    /// <summary>
    /// Creates a copy that can be opened as a separate table, with the state at the call or a later one. Uses hard links if the file system
    /// has them. The directory must not exist; it is created atomically.
    /// </summary>
    /// <exception cref="StorageException">It failed. If that was the flush, the node must stop.</exception>
    /// <exception cref="IOException">The directory exists, or cannot be written.</exception>
    public void Checkpoint(string directory)
    {
        string full = Path.GetFullPath(directory);
        if (Path.Exists(full)) throw new IOException($"{full} exists: a checkpoint goes into a new directory");
        using DatabaseLease lease = _database.Lease();
        // RocksDB flushes again while it creates the checkpoint. A write in between would be in the files, but not in the recorded state.
        _durability.FlushAll(_writing, flushed =>
        {
            string staging = TableDirectory.Stage(full);
            _database.Checkpoint(staging);
            FlushedFile.Write(staging, flushed);
            DurableFile.MoveDirectory(staging, full);
        });
    }

    /// <summary>
    /// Reads and checks every block of the table's files, including blocks that reads do not need (filters, statistics). Takes as long as
    /// the disk needs for <see cref="DiskBytes"/>.
    /// </summary>
    /// <exception cref="StorageCorruptionException">A block is damaged.</exception>
    public void Verify()
    {
        using DatabaseLease lease = _database.Lease();
        _database.VerifyChecksums();
    }

    /// <summary>The changelog has the values of its newer half, and while nothing was compacted those of all revisions.</summary>
    private long OldestReadable => Math.Max(_history.Start, _changelog.Floor <= 1 ? 0 : Math.Min(SavesBefore, Revision));

    /// <summary>Announces the limits of future compactions, so that replaced values are saved before the changelog drops them.</summary>
    public void PlanCompaction(ChangelogLimits limits)
    {
        ArgumentNullException.ThrowIfNull(limits);
        lock (_writing)
            Volatile.Write(ref _savesBefore, Math.Max(_savesBefore, _changelog.FloorFor(limits.Half, Applied)));
    }

    /// <summary>
    /// Compacts the changelog to <paramref name="limits"/>. Call periodically, also without limits: revisions get their times by it.
    /// </summary>
    /// <returns><see cref="OldestRevision"/> after it.</returns>
    public long CompactChangelog(ChangelogLimits limits)
    {
        ArgumentNullException.ThrowIfNull(limits);
        limits.Validate();
        using DatabaseLease lease = _database.Lease();
        lock (_writing)
        {
            _durability.ThrowIfFailed();
            using var batch = (TableBatch)NewBatch();
            bool sweeps = _history.Sweep(Math.Min(OldestReadable, _published), batch);
            long floor = _changelog.FloorFor(limits, Applied);
            ChangelogMark? mark = _changelog.AgeMark(_published);
            if (floor <= _changelog.Floor && mark is null && !sweeps)
                return OldestRevision;
            if (mark is { } due)
                Changelog.Put(batch, due);
            if (floor > _changelog.Floor)
            {
                _history.Begin(Math.Min(OldestReadable, _published), batch);
                _changelog.PrepareCompaction(batch, _changelog.Floor, floor);
                _changelog.Raise(floor);
            }

            _durability.Write(batch);
            _changelog.Marked(mark);
            return OldestRevision;
        }
    }

    /// <summary>
    /// Merges some small files, so that their number follows from the table's size, and adjusts the table's limit of open files. Call it
    /// after flushes, from one thread at a time. It is cheap if no file has changed.
    /// </summary>
    /// <param name="freeBytes">Measures the free disk space. A merge needs room for a copy of its files, and may use half of it.</param>
    /// <returns>True: there may be more to merge.</returns>
    /// <exception cref="StorageException">It failed: the node must stop.</exception>
    public bool MergeSmallFiles(Func<long> freeBytes)
    {
        using DatabaseLease lease = _database.Lease();
        long version = _database.FilesVersion;
        if (version == _mergedVersion) return false;
        List<LiveFile> files = _database.Files();
        LiveFile[][] runs = [.. SmallFiles.Pick(files)];
        (int saved, bool hasTried) = (0, false);
        foreach (LiveFile[] run in runs.Where(run => run.Sum(static file => file.Bytes) <= freeBytes() / 2))
            (saved, hasTried) = (saved + (_database.TryMerge(run) ? run.Length - 1 : 0), true);
        _database.ReserveOpenFiles(files.Count - saved);
        if (runs.Length == 0) _mergedVersion = version;
        return hasTried;
    }

    /// <summary>
    /// Frees as much disk space as possible now: compacts the changelog to <paramref name="limits"/>, flushes, so that the log can be
    /// compacted, and compacts files with deleted keys.
    /// </summary>
    /// <exception cref="StorageException">It failed: the node must stop.</exception>
    public void ReleaseSpace(ChangelogLimits limits)
    {
        using DatabaseLease lease = _database.Lease();
        bool hasDeleted = _database.Deleted.TryTake(out byte[] first, out byte[] last);
        CompactChangelog(limits);
        Flush();
        if (hasDeleted) _database.CompactDeleted(Family.Data, first, last);
    }

    /// <summary>
    /// Cancels open views, see <see cref="ITableView.Ending"/>. Call before <see cref="Dispose"/> to wait for <see cref="Closed"/>.
    /// </summary>
    public void EndViews() => _database.EndViews();

    /// <summary>Closes the store without a flush, like a crash.</summary>
    public void Dispose()
    {
        _database.Dispose();
        Interlocked.Exchange(ref _shelf, null)?.Destroy();
    }

    /// <summary>First revision that the changelog has, or that it will have next if it is empty.</summary>
    internal long ChangelogFloor => _changelog.Floor;

    /// <summary>Bytes of changelog ever written, including compacted ones. For the writer's thread.</summary>
    internal long ChangelogBytesWritten => _changelog.TotalBytes;

    /// <summary>Approximate bytes of changelog written after a revision; 0 for the newest one. Thread-safe.</summary>
    internal long ChangelogBytesAfter(long revision) => _changelog.BytesAfter(revision);

    internal TableDatabase Database => _database;

    private PointRead GetFromSnapshot(ReadOnlySpan<byte> key, bool withValue)
    {
        using ITableView view = OpenView();
        if (!withValue) return new PointRead(view.Revision, view.TryGetHeader(key, out RecordHeader only), only, default);
        bool found = view.TryGet(key, out RecordHeader header, out ReadOnlyMemory<byte> value);
        return new PointRead(view.Revision, found, header, value);
    }

    private void VerifyStep(TableBatch batch, in AppliedState next)
    {
        _durability.ThrowIfFailed();
        AppliedState now = _applied.State;
        bool forward = next.Index >= now.Index && next.Term >= now.Term && next.Revision >= now.Revision
            && next.Incarnation == now.Incarnation;
        if (!forward) throw new ArgumentException($"A step cannot lead from {now} to {next}.", nameof(next));
        // Readers identify states by their revision.
        if (batch.HasChanges && next.Revision == now.Revision)
            throw new ArgumentException($"Changes need a revision after {now.Revision}.", nameof(next));
        bool inStep = batch.LastRevision == 0 || (batch.FirstRevision > now.Revision && batch.LastRevision <= next.Revision);
        if (!inStep)
            throw new ArgumentException(
                $"Changelog records {batch.FirstRevision} to {batch.LastRevision} do not belong to the step from "
                    + $"{now.Revision} to {next.Revision}.",
                nameof(batch));
    }

    private void GiveBack(TableBatch batch)
    {
        _database.DangerousRelease();
        bool kept = batch.IsReusable() && Interlocked.CompareExchange(ref _shelf, batch, null) is null;
        if (!kept) batch.Destroy();
        // After Dispose no one would use it.
        if (_database.IsDisposed) Interlocked.Exchange(ref _shelf, null)?.Destroy();
    }
}
