using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Core.Queries;
using Regatta.Storage.Files;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Stores one table in a RocksDB database with the column families data, changelog and meta. The Raft log serves as the WAL, so unflushed
/// writes are replayed from it after a restart.
/// </summary>
/// <remarks>
/// There must be only one writer, but any thread can read, flush, checkpoint and compact. Disposing the store without <see cref="Flush"/>
/// loses unflushed writes, as a crash would. The files stay open until all views and running calls have ended. Use <see cref="EndViews"/>
/// to ask them to end, and <see cref="Closed"/> to wait for them.
/// </remarks>
public sealed partial class TableStore : ITableStore, IDisposable
{
    /// <summary>
    /// The threshold for <c>HasManyDeletions</c>. Skipping this many RocksDB tombstones adds a few milliseconds to a range read.
    /// </summary>
    private const int ManyDeletions = 10_000;

    private readonly TableDatabase _database;
    private readonly Changelog _changelog;
    private readonly KeyHistoryIndex _history;
    private readonly LatestView _latest;
    private readonly Durability _durability;
    private readonly PointReadCache _pointReads;
    private readonly TableCounts _counts;
    private readonly Lock _writing = new();
    private TableBatch? _shelf;
    private volatile PublishedState _applied;
    private volatile SizeCounter? _size;

    // A write sets _pending to its revision before it starts, and _published (which readers see) when it is done. Both only increase, and
    // _published <= _pending.
    private long _pending;
    private long _published;

    private long _deletions;
    private long _savesBefore;
    private long _leaseChanges;

    // The database's FilesVersion when MergeSmallFiles last found nothing to merge.
    private long _mergedVersion = -1;

    private TableStore(TableDatabase database, Changelog changelog, Durability durability, StorageEnvironment node, in AppliedState applied)
    {
        _database = database;
        _changelog = changelog;
        _history = new KeyHistoryIndex(database);
        _applied = new PublishedState(applied);
        _durability = durability;
        _pointReads = node.PointReads;
        _counts = node.Counts.For(this);
        _pending = _published = applied.Revision;
        _latest = new LatestView(database, this);
        _purged = PurgedFile.Read(database.Directory).FirstOrDefault(NotPurged);
        database.OnDamage = RecordDamage;
    }

    /// <summary>The directory of the table.</summary>
    public string Directory => _database.Directory;

    public AppliedState Applied => _applied.State;

    public ITableView Latest => _latest;

    public long SavesBefore => Volatile.Read(ref _savesBefore);

    public bool KeepsHistory => _history.IsKept;

    /// <summary>
    /// Whether a cleanup of old key versions is in progress. If so, keep calling <see cref="CompactChangelog"/>, even if the table is idle.
    /// </summary>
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
    /// The applied index and revision that are on disk. They survive any crash, so the Raft log can be compacted up to that index. They are
    /// also saved in the table's <c>FLUSHED</c> file, so that the store can refuse to open a database that has lost flushed writes.
    /// </summary>
    /// <exception cref="StorageException">The flushed state cannot be read or recorded.</exception>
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
    /// The message of the first failed write, flush or RocksDB background job, or null if none has failed. After a failure the node must
    /// stop, because its data in memory can never be flushed.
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
    /// <exception cref="StorageRefusedException">The directory is already open, or belongs to another table.</exception>
    public static TableStore Open(string directory, Incarnation incarnation, StorageEnvironment environment)
    {
        ArgumentNullException.ThrowIfNull(environment);
        string full = Path.GetFullPath(directory);
        if (!System.IO.Directory.Exists(full)) TableDirectory.Create(full, incarnation, environment);
        AppliedState flushed = FlushedFile.Read(full);
        if (flushed.Incarnation != incarnation)
            throw new StorageRefusedException(
                $"{full} belongs to another table, or to a deleted one of the same name: it has incarnation {flushed.Incarnation}, not "
                + $"{incarnation}.");
        string? damage = DamageMark.Recheck(full);
        TableDatabase database = TableDatabase.Open(full, environment, create: false);
        try
        {
            using DatabaseLease lease = database.Lease();
            AppliedState applied = StoredState.Read(database, database.PointOptions);
            FlushedFile.Verify(full, flushed, applied);
            Changelog changelog = Changelog.Load(database, environment, applied.Revision);
            Durability durability = new(database, flushed);
            return new TableStore(database, changelog, durability, environment, applied) { _damage = damage };
        }
        catch
        {
            database.Dispose();
            throw;
        }
    }

    /// <summary>
    /// Durably sets the applied index and term of a snapshot from another site, so that they refer to this site's Raft log. The table in
    /// <paramref name="directory"/> must be closed. Safe to repeat after a crash.
    /// </summary>
    /// <param name="index">Index of the entry that installs the snapshot.</param>
    /// <param name="term">The term of that entry.</param>
    /// <exception cref="StorageException">The snapshot is damaged, or the disk cannot be written.</exception>
    public static void Rebase(string directory, long index, long term, StorageEnvironment environment) =>
        Rewrite(directory, environment, state => state with { Index = index, Term = term });

    /// <summary>
    /// Durably gives a copy of a table a new identity, so that it can be used as a different table. Resets the copy's applied index, term
    /// and epoch. The copy must be closed.
    /// </summary>
    public static void Rename(string directory, Incarnation incarnation, StorageEnvironment environment) =>
        Rewrite(directory, environment, state => state with { Index = 0, Term = 0, Incarnation = incarnation, Epoch = default });

    /// <summary>
    /// Creates the empty store that replaces this site's copy of a table when the copy is erased. The index and term identify the Raft
    /// entry that erases it. The new store reports all revisions up to <c>former.Revision</c> as compacted.
    /// </summary>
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
        // Only a staged table keeps its old key versions when it is copied. Each ring gets a copy of that table, and clients that switch to
        // the copy must still be able to read past revisions.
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

    /// <summary>
    /// Returns the last Raft index and revision known to be on disk for the table or checkpoint in <paramref name="directory"/>. Works
    /// whether or not the table is open.
    /// </summary>
    /// <exception cref="StorageCorruptionException">The directory's <c>FLUSHED</c> file is missing or damaged.</exception>
    public static AppliedState ReadFlushed(string directory) => FlushedFile.Read(Path.GetFullPath(directory));

    /// <summary>
    /// Deletes a closed table's directory, if it exists. If a crash interrupts the deletion, the next start completes it.
    /// </summary>
    public static void Drop(string directory) => TableDirectory.Drop(Path.GetFullPath(directory));

    public ITableBatch NewBatch()
    {
        // Keep the database open until the batch is disposed, because the batch uses its column family handles.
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
            // A concurrent write may have changed the key after we read `published`. The result therefore reports the higher of `published`
            // and the key's mod revision.
            if (found.Found)
            {
                RecordHeader header = ValueRecord.Decode(found.Bytes, key, Directory, out ReadOnlySpan<byte> value);
                return new PointRead(Math.Max(published, header.ModRevision), true, header, withValue ? TableView.Copy(value) : default);
            }
        }

        // The key was not found. If a write ran concurrently, it might just have deleted the key, so we cannot tell at which revision the
        // key was absent. In that case, read again from a snapshot.
        return Volatile.Read(ref _pending) == published
            ? new PointRead(published, false, default, default)
            : GetFromSnapshot(key, withValue);
    }

    public ITableView OpenView()
    {
        using DatabaseLease lease = _database.Lease();
        long published = Volatile.Read(ref _published);
        var view = new SnapshotView(_database) { Counts = _counts };
        try
        {
            // If no write ran concurrently, the snapshot is at revision `published`. Otherwise, look up the revision in the snapshot
            // itself.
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
        // Check again: a concurrent compaction might have deleted the revision's history before the view was opened.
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

    /// <summary>
    /// Whether reads at past revisions are turned on, as last set by <see cref="KeepHistory"/>. The setting is stored, so it survives
    /// reopening the table.
    /// </summary>
    public bool HasKeptHistory()
    {
        using DatabaseLease lease = _database.Lease();
        return StoredState.HasHistory(_database);
    }

    /// <summary>
    /// Turns support for reads at past revisions on or off. Call this right after opening the table, because writes made before the call
    /// would be missing from the history.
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

            // If the table already has leases, start the LeaseChanges counter above zero, so that the code that expires leases notices
            // them.
            Volatile.Write(ref _leaseChanges, ReadLeases(withKeys: false).Count > 0 ? Applied.Index + 1 : 0);
        }
    }

    public ChainRead ReadChain(long revision)
    {
        ArgumentOutOfRangeException.ThrowIfNegative(revision);
        // Read Revision before _applied. A write updates them in the opposite order, so revision <= applied.Revision holds below.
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
    /// <exception cref="StorageException">The flush failed, and the node must stop.</exception>
    public void Flush()
    {
        using DatabaseLease lease = _database.Lease();
        Volatile.Write(ref _deletions, 0);
        _durability.Flush(_ =>
        {
            // Do not delete files during a purge: that could drop the purge's range tombstone before a compaction removes the records it
            // covers.
            if (_purge is null) _changelog.DeleteFiles();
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
        string full = Path.GetFullPath(directory);
        if (Path.Exists(full)) throw new IOException($"{full} exists: a checkpoint goes into a new directory");
        using DatabaseLease lease = _database.Lease();
        // Block writes until the checkpoint is complete. RocksDB does its own flush for a checkpoint, so a write made after our flush would
        // be in the checkpoint's files, but not in the state that we save in FlushedFile.
        _durability.FlushAll(_writing, flushed =>
        {
            string staging = TableDirectory.Stage(full);
            _database.Checkpoint(staging);
            FlushedFile.Write(staging, flushed);
            DurableFile.MoveDirectory(staging, full);
        });
    }

    /// <summary>The oldest revision at which the table can be read.</summary>
    /// <remarks>
    /// Once the changelog has been compacted, only about its newer half is readable (from <c>SavesBefore</c> on). A read in the older half
    /// could need a value that was written much earlier, in a changelog record that is now gone.
    /// </remarks>
    private long OldestReadable => Math.Max(_history.Start, _changelog.Floor <= 1 ? 0 : Math.Min(SavesBefore, Revision));

    /// <summary>
    /// Determines which revisions will soon be compacted under the given limits. When a write replaces a value from such a revision, it
    /// copies the old value into its own changelog record, so that the value stays readable.
    /// </summary>
    public void PlanCompaction(ChangelogLimits limits)
    {
        ArgumentNullException.ThrowIfNull(limits);
        lock (_writing)
            Volatile.Write(ref _savesBefore, Math.Max(_savesBefore, _changelog.FloorFor(limits.Half, Applied)));
    }

    /// <summary>
    /// Removes the oldest revisions from the changelog until it fits <paramref name="limits"/>. Call this periodically even if there are no
    /// limits, because it also records the timestamps from which the age of revisions is computed.
    /// </summary>
    /// <returns>The value of <see cref="OldestRevision"/> after the compaction.</returns>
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
    /// Merges small SST files, so that the file count depends on the table's size rather than on the number of flushes. Also adjusts the
    /// table's limit of open files. Call it after flushes, from one thread at a time. It is cheap if no file has changed.
    /// </summary>
    /// <param name="freeBytes">Returns the free disk space. A merge is skipped if it would need more than half of that space.</param>
    /// <returns>True if there might be more files to merge.</returns>
    /// <exception cref="StorageException">The merge failed, and the node must stop.</exception>
    public bool MergeSmallFiles(Func<long> freeBytes)
    {
        using DatabaseLease lease = _database.Lease();
        long version = _database.FilesVersion;
        // A merge that reads a damaged block would stop the node.
        if (version == _mergedVersion || Damage is not null) return false;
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
    /// Frees as much disk space as possible. Compacts the changelog to <paramref name="limits"/> and rewrites the files that contain
    /// deleted keys. Also flushes the table, so that the Raft log can be compacted.
    /// </summary>
    /// <exception cref="StorageException">A write, flush or compaction failed, and the node must stop.</exception>
    public void ReleaseSpace(ChangelogLimits limits)
    {
        using DatabaseLease lease = _database.Lease();
        bool hasDeleted = _database.Deleted.TryTake(out byte[] first, out byte[] last);
        CompactChangelog(limits);
        Flush();
        _hasUncompactedDeletes |= hasDeleted;
        if (hasDeleted) _database.CompactDeleted(Family.Data, first, last);
    }

    /// <summary>
    /// Asks all readers to dispose their views of the table, by cancelling <see cref="ITableView.Ending"/>. Call this before
    /// <see cref="Dispose"/> if you will wait for <see cref="Closed"/>.
    /// </summary>
    public void EndViews() => _database.EndViews();

    /// <summary>Closes the store without flushing it. Unflushed writes are lost, as they would be in a crash.</summary>
    public void Dispose()
    {
        _database.Dispose();
        Interlocked.Exchange(ref _shelf, null)?.Destroy();
    }

    /// <summary>The oldest revision in the changelog. If the changelog is empty, this is the next revision to be written.</summary>
    internal long ChangelogFloor => _changelog.Floor;

    /// <summary>The total number of bytes ever written to the changelog. Only the table's writer may read this.</summary>
    internal long ChangelogBytesWritten => _changelog.TotalBytes;

    /// <summary>
    /// Estimates how many bytes were written to the changelog after the given revision. Returns 0 for the newest revision. Thread-safe.
    /// </summary>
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
        // Every change needs a new revision, because readers assume that equal revisions mean equal contents.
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
        // If the store was disposed meanwhile, free the cached batch now, or it would leak.
        if (_database.IsDisposed) Interlocked.Exchange(ref _shelf, null)?.Destroy();
    }
}
