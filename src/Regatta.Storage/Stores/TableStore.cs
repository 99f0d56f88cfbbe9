using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Core.Queries;
using Regatta.Storage.Files;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Stores one table in a RocksDB database with the column families data, changelog, meta and values. The Raft log serves as the WAL, so
/// unflushed writes are replayed from it after a restart.
/// </summary>
/// <remarks>
/// There must be only one writer, but any thread can read, flush, checkpoint and compact. Disposing the store without <see cref="Flush"/>
/// loses unflushed writes, as a crash would. The files stay open until all views and running calls have ended. Use
/// <see cref="CancelViews"/> to ask them to end, and <see cref="Closed"/> to wait for them.
/// </remarks>
public sealed partial class TableStore : ITableStore, IDisposable
{
    /// <summary>Skipping this many RocksDB tombstones adds a few milliseconds to a range read.</summary>
    private const int ManyDeletionsThreshold = 10_000;

    private readonly TableDatabase _database;
    private readonly ChangelogCompactor _changelog;
    private readonly KeyHistoryIndex _history;
    private readonly LatestView _latestView;
    private readonly DatabaseWriter _writer;
    private readonly PointReadCache _pointReads;
    private readonly TableKeyCountCache _keyCountCache;
    private readonly Lock _writeLock = new();
    private TableBatch? _pooledBatch;
    private volatile AppliedStateBox _applied;
    private volatile TableSizeCounter? _sizeCounter;

    // A write sets _pendingRevision to its revision before it starts, and _publishedRevision (which readers see) when it is done. Both only
    // increase, and _publishedRevision <= _pendingRevision.
    private long _pendingRevision;
    private long _publishedRevision;

    private long _unflushedDeletionCount;
    private long _saveValuesBeforeRevision;

    // The database's FilesVersion when MergeSmallFiles last found nothing to merge.
    private long _fullyMergedFilesVersion = -1;

    private TableStore(
        TableDatabase database, ChangelogCompactor changelog, DatabaseWriter writer, StorageEnvironment environment,
        in AppliedState applied, bool isManualCompactionMode)
    {
        _database = database;
        _compactions = new CompactionSwitch(environment.CanAbortCompactions, startsSuspended: isManualCompactionMode);
        _isManualCompactionMode = isManualCompactionMode;
        _changelog = changelog;
        _history = new KeyHistoryIndex(database);
        _values = new ValueCollector(database);
        _applied = new AppliedStateBox(applied);
        _writer = writer;
        _pointReads = environment.PointReads;
        _keyCountCache = environment.KeyCounts.For(this);
        _pendingRevision = _publishedRevision = applied.Revision;
        _latestView = new LatestView(database, this);
        _purgedThrough = CompletedPurgesFile.Read(database.Directory).FirstOrDefault(NotPurged);
        database.OnDamage = RecordDamage;
    }

    public string Directory => _database.Directory;

    public AppliedState Applied => _applied.State;

    public ITableView LatestView => _latestView;

    public long SaveValuesBeforeRevision => Volatile.Read(ref _saveValuesBeforeRevision);

    public bool KeepsHistory => _history.IsEnabled;

    /// <summary>
    /// Whether a cleanup of old key versions is in progress. If so, keep calling <see cref="CompactChangelog"/>, even if the table is idle.
    /// </summary>
    public bool IsSweepingHistory => _history.IsSweeping || _values.IsCollecting;

    public long CompactRevision => _applied.State.Compacted;

    public bool IsPendingDeleteOrReplace => _applied.State.IsPendingDeleteOrReplace;

    public HistoryBreak Break => _applied.State.Break;

    public StagedRevisionScheme RevisionScheme => _applied.State.Staging;

    public AppliedState LastApplied => Applied;

    public bool LacksHistory => Applied.HistoryOmittedThrough is > 0 and var omitted && _changelog.FloorRevision == omitted + 1;

    /// <summary>About how many bytes the changelog holds, with the large values that it refers to. Thread-safe.</summary>
    public long ChangelogBytes => _changelog.BytesAfter(_changelog.FloorRevision - 1);

    public TableSizeCounter? SizeCounter => _sizeCounter;

    public IReadOnlyList<RevisionTime> RevisionTimes => _changelog.RevisionTimes;

    public long Revision => Volatile.Read(ref _publishedRevision);

    public SiteEpoch Epoch => _applied.State.Epoch;

    /// <summary>Oldest revision in the changelog; 0 when it is empty.</summary>
    public long OldestRevision
    {
        get
        {
            long floor = _changelog.FloorRevision;
            return floor <= Revision ? floor : 0;
        }
    }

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

    /// <summary>True if so many deleted records are in memory that range reads are slow. A flush lets a compaction remove them.</summary>
    public bool HasManyDeletions => Volatile.Read(ref _unflushedDeletionCount) >= ManyDeletionsThreshold;

    /// <summary>
    /// The message of the first failed write, flush or RocksDB background job, or null if none has failed. After a failure the node must
    /// stop, because its data in memory can never be flushed.
    /// </summary>
    public string? BackgroundError
    {
        get
        {
            using DatabasePin pin = _database.Pin();
            return _writer.Failure;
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
        string fullPath = Path.GetFullPath(directory);
        if (!System.IO.Directory.Exists(fullPath)) AtomicTableDirectory.Create(fullPath, incarnation, environment);
        AppliedState flushed = FlushedStateFile.Read(fullPath);
        if (flushed.Incarnation != incarnation)
            throw new StorageRefusedException(
                $"{fullPath} belongs to another table, or to a deleted one of the same name: it has incarnation {flushed.Incarnation}, not "
                + $"{incarnation}.");
        string? damage = DamageMark.Recheck(fullPath);
        bool isManual = MustOpenInManualCompactionMode(fullPath, environment);
        TableDatabase database = TableDatabase.Open(fullPath, environment, create: false, suspendCompactions: isManual);
        try
        {
            using DatabasePin pin = database.Pin();
            AppliedState applied = AppliedStateStorage.Read(database, database.PointReadOptions);
            FlushedStateFile.Verify(fullPath, flushed, applied);
            ChangelogCompactor changelog = ChangelogCompactor.Load(database, environment, applied.Revision);
            DatabaseWriter writer = new(database, flushed);
            return new TableStore(database, changelog, writer, environment, applied, isManual) { _damage = damage };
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
    /// <exception cref="StorageException">The snapshot is damaged, or the disk cannot be written.</exception>
    public static void SetAppliedIndexAndTerm(string directory, long index, long term, StorageEnvironment environment) =>
        RewriteAppliedState(directory, environment, state => state with { Index = index, Term = term });

    /// <summary>
    /// Durably gives a copy of a table a new identity, so that it can be used as a different table. Resets the copy's applied index, term
    /// and epoch. The copy must be closed.
    /// </summary>
    public static void ChangeIncarnation(string directory, Incarnation incarnation, StorageEnvironment environment) =>
        RewriteAppliedState(
            directory, environment,
            state => state with { Index = 0, Term = 0, Incarnation = incarnation, Epoch = default, HistoryOmittedThrough = 0 });

    /// <summary>
    /// Creates the empty store that replaces this site's copy of a table when the copy is erased. The index and term identify the Raft
    /// entry that erases it. The new store reports all revisions up to <c>former.Revision</c> as compacted.
    /// </summary>
    public static void CreateEmptyForErasedCopy(
        string directory, AppliedState former, long index, long term, StorageEnvironment environment)
    {
        AtomicTableDirectory.Create(Path.GetFullPath(directory), former.Incarnation, environment);
        RewriteAppliedState(directory, environment, state => state with { Index = index, Term = term, Compacted = former.Revision });
    }

    private static void RewriteAppliedState(string directory, StorageEnvironment environment, Func<AppliedState, AppliedState> change)
    {
        ArgumentNullException.ThrowIfNull(environment);
        string fullPath = Path.GetFullPath(directory);
        using TableDatabase database = TableDatabase.Open(fullPath, environment, create: false);
        using DatabasePin pin = database.Pin();
        AppliedState oldState = AppliedStateStorage.Read(database, database.PointReadOptions);
        AppliedState newState = change(oldState) with { IsPendingDeleteOrReplace = false };
        // A copy that becomes another table begins a new history, unless it is staged. Each ring gets a copy of a staged table, and clients
        // that switch to the copy must still be able to read past revisions.
        bool keepsHistory = newState.Incarnation == oldState.Incarnation || newState.Staging.IsStaged;
        bool hasHistory = keepsHistory && AppliedStateStorage.IsHistoryIndexComplete(database);
        TableBatch.WriteOnce(database, batch =>
        {
            AppliedStateStorage.Put(batch, newState, hasHistory);
            // Renewals do not update a copy, so its deadlines of leases are out of date.
            batch.DeleteRaw(Family.Meta, HistoryRecord.LeaseClockKey);
        });
        database.Flush();
        FlushedStateFile.Write(fullPath, newState);
    }

    /// <summary>Once this is true, the directory can be deleted.</summary>
    public bool IsClosed => Closed.IsCompleted;

    /// <summary>
    /// Completes when the store is disposed and all reads have ended. Then its directory can be reopened, moved or deleted.
    /// </summary>
    public Task Closed => _database.FilesClosed;

    /// <summary>
    /// Returns the last Raft index and revision known to be on disk for the table or checkpoint in <paramref name="directory"/>. Works
    /// whether or not the table is open.
    /// </summary>
    /// <exception cref="StorageCorruptionException">The directory's <c>FLUSHED</c> file is missing or damaged.</exception>
    public static AppliedState ReadFlushed(string directory) => FlushedStateFile.Read(Path.GetFullPath(directory));

    /// <summary>
    /// Deletes a closed table's directory, if it exists. If a crash interrupts the deletion, the next start completes it.
    /// </summary>
    public static void Drop(string directory) => AtomicTableDirectory.Drop(Path.GetFullPath(directory));

    public ITableBatch NewBatch()
    {
        // Keep the database open until the batch is disposed, because the batch uses its column family handles.
        _database.AddReference();
        TableBatch batch = Interlocked.Exchange(ref _pooledBatch, null) ?? new TableBatch(_database, ReturnToPool, _writeLock);
        batch.Begin();
        batch.SizeDelta = _sizeCounter is { IsStopped: false } ? new TableSizeCounter() : null;
        return batch;
    }

    public void Write(ITableBatch batch, in AppliedState next)
    {
        if (batch is not TableBatch tableBatch || tableBatch.Database != _database)
            throw new ArgumentException("The batch belongs to another store.", nameof(batch));
        tableBatch.ThrowIfDisposed();
        using DatabasePin pin = _database.Pin();
        lock (_writeLock)
        {
            ValidateWrite(tableBatch, next);
            AppliedState state = next with
            {
                FormatVersion = Math.Max(Applied.FormatVersion, tableBatch.FormatVersion),
                HistoryOmittedThrough = Applied.HistoryOmittedThrough,
            };
            AppliedStateStorage.Put(tableBatch, state, KeepsHistory);
            ChangelogMark? mark = _changelog.AddMarkIfDue(tableBatch, next.Revision);
            Volatile.Write(ref _pendingRevision, next.Revision);
            _writer.Write(tableBatch);
            _changelog.OnWritten(tableBatch, next.Revision, mark);
            _values.OnWritten(tableBatch);
            if (tableBatch.SizeDelta is { } sizeDelta) _sizeCounter?.Add(sizeDelta.Bytes);
            else _sizeCounter?.Invalidate();
            Interlocked.Add(ref _unflushedDeletionCount, tableBatch.DeletionCount);
            _applied = new AppliedStateBox(state);
            PublishLeaseChanges(tableBatch);
            Volatile.Write(ref _publishedRevision, next.Revision);
        }
    }

    public PointReadResult Get(ReadOnlySpan<byte> key, bool withValue)
    {
        using DatabasePin pin = _database.Pin();
        if (!withValue) return GetUncached(key, withValue);
        AppliedStateBox state = _applied;
        if (_pointReads.Find(state, Volatile.Read(ref _pendingRevision), key) is { } cachedRead) return cachedRead;
        PointReadResult read = GetUncached(key, withValue);
        _pointReads.Offer(state, key, read);
        return read;
    }

    private PointReadResult GetUncached(ReadOnlySpan<byte> key, bool withValue)
    {
        long published = Volatile.Read(ref _publishedRevision);
        using (PinnedValue record = _database.Get(Family.Data, _database.PointReadOptions, key))
        {
            // A concurrent write may have changed the key after we read `published`. The result therefore reports the higher of `published`
            // and the key's mod revision.
            if (record.Found)
            {
                RecordHeader header = ValueRecord.Decode(record.Bytes, key, Directory, out ReadOnlySpan<byte> value);
                long revision = Math.Max(published, header.ModRevision);
                if (!withValue || header.SeparateValueBytes == 0)
                    return new PointReadResult(revision, true, header, withValue ? TableView.Copy(value) : default);

                // The value can have been replaced and deleted since.
                using SeparateValue separate = new(_database, _database.PointReadOptions, key, header.ModRevision);
                return separate.Found ? new(revision, true, header, TableView.Copy(separate.Bytes)) : GetFromSnapshot(key, withValue);
            }
        }

        // The key was not found. If a write ran concurrently, it might just have deleted the key, so we cannot tell at which revision the
        // key was absent. In that case, read again from a snapshot.
        if (Volatile.Read(ref _pendingRevision) == published)
            return new PointReadResult(published, false, default, default);
        return GetFromSnapshot(key, withValue);
    }

    public ITableView OpenView()
    {
        using DatabasePin pin = _database.Pin();
        long published = Volatile.Read(ref _publishedRevision);
        var view = new SnapshotView(_database) { KeyCountCache = _keyCountCache };
        try
        {
            // If no write ran concurrently, the snapshot is at revision `published`. Otherwise, look up the revision in the snapshot
            // itself.
            view.SetRevision(Volatile.Read(ref _pendingRevision) == published ? published : view.ReadStoredRevision());
            return view;
        }
        catch
        {
            view.Dispose();
            throw;
        }
    }

    public ITableView StartCountingSize(TableSizeCounter counter)
    {
        lock (_writeLock)
        {
            _sizeCounter = counter;
            return OpenView();
        }
    }

    public ITableView? OpenViewAt(long revision)
    {
        long storedRevision = RevisionScheme.ToStoredRevision(revision);
        if (storedRevision < OldestReadableRevision) return null;
        var view = (TableView)OpenView();
        // Check again: a concurrent compaction might have deleted the revision's history before the view was opened.
        if (storedRevision < OldestReadableRevision)
        {
            view.Dispose();
            return null;
        }

        PreviousValueLookup values = new(() => this);
        return new PastView(view, revision, range => view.ScanReplaced(range, revision, values));
    }

    /// <summary>
    /// Turns reads at past revisions on. Call this right after opening the table: if a write comes first, the history begins after it.
    /// </summary>
    public void OpenHistory()
    {
        using DatabasePin pin = _database.Pin();
        lock (_writeLock)
        {
            using var batch = (TableBatch)NewBatch();
            if (_history.Open(_publishedRevision, batch))
            {
                AppliedStateStorage.Put(batch, Applied, hasHistory: true);
                _writer.Write(batch);
            }

            _leaseCount = CountLeases();
        }
    }

    public ChainHashLookup ReadChainHash(long revision)
    {
        ArgumentOutOfRangeException.ThrowIfNegative(revision);
        // Read Revision before _applied. A write updates them in the opposite order, so revision <= applied.Revision holds below.
        ArgumentOutOfRangeException.ThrowIfGreaterThan(revision, Revision);
        AppliedState applied = _applied.State;
        long oldest = Math.Min(_changelog.FloorRevision, applied.Revision);
        if (revision == 0) return new ChainHashLookup(true, default, oldest);
        if (revision == applied.Revision) return new ChainHashLookup(true, applied.Chain, oldest);
        if (new ChangelogReader(this, revision, ChangeParts.AllWithoutLargeValues) { ReadsFirstPieceOnly = true }
            .Read(1) is ChangelogRead.Records { Items: [StoredChange record, ..] })
            return new ChainHashLookup(true, ChangeCodec.ReadChainHash(record.Record), oldest);
        return new ChainHashLookup(false, default, Math.Min(_changelog.FloorRevision, applied.Revision));
    }

    public IChangeReader OpenChanges(long from, ChangeParts parts) => new ChangelogReader(this, from, parts);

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

    /// <summary>The oldest revision at which the table can be read.</summary>
    /// <remarks>
    /// Once the changelog has been compacted, only about its newer half is readable (from <c>SaveValuesBeforeRevision</c> on). A read in
    /// the older half could need a value that was written much earlier, in a changelog record that is now gone.
    /// </remarks>
    private long OldestReadableRevision =>
        Math.Max(_history.StartRevision, _changelog.FloorRevision <= 1 ? 0 : Math.Min(SaveValuesBeforeRevision, Revision));

    /// <summary>
    /// Determines which revisions will soon be compacted under the given limits. When a write replaces a value from such a revision, it
    /// copies the old value into its own changelog record, so that the value stays readable.
    /// </summary>
    public void UpdateValueSaveCutoff(ChangelogLimits limits)
    {
        ArgumentNullException.ThrowIfNull(limits);
        lock (_writeLock)
            Volatile.Write(ref _saveValuesBeforeRevision, Math.Max(_saveValuesBeforeRevision, _changelog.FloorFor(limits.Half, Applied)));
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
        using DatabasePin pin = _database.Pin();
        lock (_writeLock)
        {
            _writer.ThrowIfFailed();
            using var batch = (TableBatch)NewBatch();
            bool hasSweepChanges = _history.Sweep(Math.Min(OldestReadableRevision, _publishedRevision), _publishedRevision, batch);
            long floor = _changelog.FloorFor(limits, Applied);
            hasSweepChanges |= _values.Collect(floor, batch);
            ChangelogMark? mark = _changelog.CreateTimeMarkIfDue(_publishedRevision);
            if (floor <= _changelog.FloorRevision && mark is null && !hasSweepChanges)
                return OldestRevision;
            if (mark is { } newMark)
                ChangelogCompactor.PutMark(batch, newMark);
            if (floor > _changelog.FloorRevision)
            {
                _history.RaiseStartRevision(Math.Min(OldestReadableRevision, _publishedRevision), batch);
                _changelog.PrepareCompaction(batch, _changelog.FloorRevision, floor);
                _changelog.RaiseFloor(floor);
            }

            _writer.Write(batch);
            _changelog.OnMarkWritten(mark);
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

    /// <summary>
    /// Asks all readers to dispose their views of the table, by cancelling <see cref="ITableView.Closing"/>. Call this before
    /// <see cref="Dispose"/> if you will wait for <see cref="Closed"/>.
    /// </summary>
    public void CancelViews() => _database.CancelViews();

    /// <summary>Does not flush, so unflushed writes are lost, as they would be in a crash.</summary>
    public void Dispose()
    {
        _database.Dispose();
        _leaseChanges?.Stop();
        Interlocked.Exchange(ref _pooledBatch, null)?.Destroy();
    }

    /// <summary>The oldest revision in the changelog. If the changelog is empty, this is the next revision to be written.</summary>
    internal long ChangelogFloor => _changelog.FloorRevision;

    /// <summary>Only the table's writer may read this.</summary>
    internal long ChangelogBytesWritten => _changelog.TotalBytesWritten;

    /// <summary>
    /// Estimates how many bytes were written to the changelog after the given revision. Returns 0 for the newest revision. Thread-safe.
    /// </summary>
    internal long ChangelogBytesAfter(long revision) => _changelog.BytesAfter(revision);

    internal TableDatabase Database => _database;

    private PointReadResult GetFromSnapshot(ReadOnlySpan<byte> key, bool withValue)
    {
        using ITableView view = OpenView();
        if (!withValue) return new PointReadResult(view.Revision, view.TryGetHeader(key, out RecordHeader keyHeader), keyHeader, default);
        bool found = view.TryGet(key, out RecordHeader header, out ReadOnlyMemory<byte> value);
        return new PointReadResult(view.Revision, found, header, value);
    }

    private void ValidateWrite(TableBatch batch, in AppliedState next)
    {
        _writer.ThrowIfFailed();
        AppliedState current = _applied.State;
        bool isMonotonic = next.Index >= current.Index && next.Term >= current.Term && next.Revision >= current.Revision
            && next.Incarnation == current.Incarnation;
        if (!isMonotonic) throw new ArgumentException($"A step cannot lead from {current} to {next}.", nameof(next));
        // Every change needs a new revision, because readers assume that equal revisions mean equal contents.
        if (batch.ChangesKeysOrChangelog && next.Revision == current.Revision)
            throw new ArgumentException($"Changes need a revision after {current.Revision}.", nameof(next));
        bool isInRange = batch.LastRevision == 0 || (batch.FirstRevision > current.Revision && batch.LastRevision <= next.Revision);
        if (!isInRange)
            throw new ArgumentException(
                $"Changelog records {batch.FirstRevision} to {batch.LastRevision} do not belong to the step from "
                    + $"{current.Revision} to {next.Revision}.",
                nameof(batch));
    }

    private void ReturnToPool(TableBatch batch)
    {
        _database.DangerousRelease();
        bool isPooled = batch.IsReusable() && Interlocked.CompareExchange(ref _pooledBatch, batch, null) is null;
        if (!isPooled) batch.Destroy();
        // If the store was disposed meanwhile, free the cached batch now, or it would leak.
        if (_database.IsDisposed) Interlocked.Exchange(ref _pooledBatch, null)?.Destroy();
    }
}
