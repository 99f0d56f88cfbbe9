using Regatta.Core;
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

    public long CompactRevision => _applied.State.Compacted;

    public bool IsPendingDeleteOrReplace => _applied.State.IsPendingDeleteOrReplace;

    public HistoryBreak Break => _applied.State.Break;

    public StagedRevisionScheme RevisionScheme => _applied.State.Staging;

    public AppliedState LastApplied => Applied;

    public TableSizeCounter? SizeCounter => _sizeCounter;

    public long Revision => Volatile.Read(ref _publishedRevision);

    public SiteEpoch Epoch => _applied.State.Epoch;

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

    /// <summary>Once this is true, the directory can be deleted.</summary>
    public bool IsClosed => Closed.IsCompleted;

    /// <summary>
    /// Completes when the store is disposed and all reads have ended. Then its directory can be reopened, moved or deleted.
    /// </summary>
    public Task Closed => _database.FilesClosed;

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

    internal TableDatabase Database => _database;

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
