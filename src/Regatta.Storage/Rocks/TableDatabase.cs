using System.Diagnostics.CodeAnalysis;
using System.Globalization;
using System.Runtime.InteropServices;
using Regatta.Core;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

internal enum Family
{
    Data = 0,
    Changelog = 1,
    Meta = 2,
    Values = 3,
}

/// <summary>
/// The open RocksDB database of one table, reference-counted so that no native object is used after it is freed. After Dispose no new
/// references are given out, and releasing the last one closes the database. Most members require the caller to keep the database open by
/// holding a reference from <c>Pin</c> or <c>AddReference</c>.
/// </summary>
internal sealed unsafe partial class TableDatabase : SafeHandle
{
    private const int PersistedReadTier = 2;
    private const int UseLevelCompression = 0xff;

    /// <summary>
    /// The lowest <c>max_open_files</c> that RocksDB accepts when it opens a database. A lower limit can be set afterwards.
    /// </summary>
    private const int MinOpenFileLimitAtOpen = 20;

    private readonly StorageEnvironment _environment;
    private readonly nint _writeOptions;
    private readonly nint _flushOptions;
    private readonly nint _persistedReadOptions;
    private readonly CancellationTokenSource _closing = new();
    private readonly TaskCompletionSource _filesClosed = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly OpenFileBudget _openFiles;
    private int _maxOpenFiles;
    private volatile bool _isDisposed;

    private TableDatabase(string directory, SharedResources shared, StorageEnvironment environment, bool create, bool suspendCompactions)
        : base(0, ownsHandle: true)
    {
        _environment = environment;
        _openFiles = shared.OpenFiles;
        int limit = _openFiles.AdjustMaxOpenFiles(this, create ? 0 : System.IO.Directory.GetFiles(directory).Count(IsDataFile));
        _maxOpenFiles = limit < 0 ? limit : Math.Max(limit, MinOpenFileLimitAtOpen);
        using var options = new TableDatabaseOptions(shared, environment.Options, create, _maxOpenFiles);
        if (suspendCompactions)
            options.SuspendCompactions();
        string[] names = TableDatabaseOptions.ListFamilies(options.DatabaseOptions, directory);
        _families = new nint[names.Length];
        nint database = rocksdb_open_column_families(
            options.DatabaseOptions, directory, names.Length, names, options.FamilyOptions, _families, out nint error);
        if (error != 0)
        {
            _openFiles.Release(this);
            throw RocksError.ForOpen(RocksError.TakeMessage(error), directory);
        }

        Directory = directory;
        PointReadOptions = rocksdb_readoptions_create();
        _persistedReadOptions = rocksdb_readoptions_create();
        rocksdb_readoptions_set_read_tier(_persistedReadOptions, PersistedReadTier);
        _writeOptions = rocksdb_writeoptions_create();
        rocksdb_writeoptions_disable_WAL(_writeOptions, 1);
        _flushOptions = rocksdb_flushoptions_create();
        rocksdb_flushoptions_set_wait(_flushOptions, 1);
        SetHandle(database);
        try
        {
            LimitOpenFiles(limit);
            ListBlobFiles().ForEach(file => BlobFiles.VerifyLength(directory, file));
        }
        catch
        {
            Dispose();
            throw;
        }
    }

    internal string Directory { get; }

    /// <summary>Called with the error's message whenever a call finds a damaged file, on that call's thread.</summary>
    internal Action<string>? OnDamage { get; set; }

    /// <summary>The range of user keys deleted since the last manual compaction.</summary>
    internal DeletedKeyBounds DeletedSinceCompaction { get; } = new();

    internal SkippedDeletions SkippedDeletions { get; } = new();

    /// <summary>
    /// Whether Dispose has been called. In contrast, <see cref="SafeHandle.IsClosed"/> stays false until the last reference is released.
    /// </summary>
    internal bool IsDisposed => _isDisposed;

    /// <summary>Completes when RocksDB has closed its files, which happens after <see cref="SafeHandle.IsClosed"/> becomes true.</summary>
    internal Task FilesClosed => _filesClosed.Task;

    /// <summary>Cancelled by <see cref="CancelViews"/> to tell running reads that the database is about to close.</summary>
    internal CancellationToken Closing => _closing.Token;

    /// <summary>The read options for lookups without a snapshot. They never change, so threads can share them.</summary>
    internal nint PointReadOptions { get; }

    public override bool IsInvalid => handle == 0;

    /// <param name="create">
    /// Whether to create a new database. If true, the directory must not contain a database yet. If false, it must contain a complete one.
    /// </param>
    internal static TableDatabase Open(string directory, StorageEnvironment environment, bool create, bool suspendCompactions = false)
    {
        if (WalHeaderCheck.FindDamage(directory) is { } damage) throw RocksError.Corrupt(directory, damage);
        return environment.WithResources(shared => new TableDatabase(directory, shared, environment, create, suspendCompactions));
    }

    /// <exception cref="TableClosedException">The database is closed.</exception>
    internal DatabasePin Pin()
    {
        AddReference();
        return new DatabasePin(this);
    }

    /// <summary>Tells running reads to stop. The cancellation callbacks run on other threads.</summary>
    internal void CancelViews() => _ = _closing.CancelAsync();

    /// <exception cref="TableClosedException"><see cref="CancelViews"/> was called.</exception>
    internal void ThrowIfClosing()
    {
        if (_closing.IsCancellationRequested)
            throw new TableClosedException($"The table store in {Directory} is being closed.");
    }

    /// <summary>
    /// Keeps the database open until <see cref="SafeHandle.DangerousRelease"/> is called. Use it instead of <see cref="Pin"/> if the
    /// reference outlives the calling method.
    /// </summary>
    internal void AddReference()
    {
        bool added = false;
        try
        {
            // Check explicitly: even after Dispose, SafeHandle grants new references as long as an old one is held.
            ObjectDisposedException.ThrowIf(_isDisposed, this);
            DangerousAddRef(ref added);
        }
        catch (ObjectDisposedException)
        {
            throw new TableClosedException($"The table store in {Directory} is closed.");
        }
    }

    /// <summary>Looks up a key without copying its value. The caller must keep the database open.</summary>
    internal PinnedValue Get(Family family, nint readOptions, ReadOnlySpan<byte> key)
    {
        fixed (byte* start = key)
        {
            nint slice = rocksdb_get_pinned_cf(handle, readOptions, FamilyHandle(family), start, (nuint)key.Length, out nint error);
            if (error != 0) ThrowReadError(error);
            return new PinnedValue(slice);
        }
    }

    /// <summary>Looks up a key, ignoring writes that have not been flushed. The caller must keep the database open.</summary>
    internal PinnedValue GetPersisted(Family family, ReadOnlySpan<byte> key) => Get(family, _persistedReadOptions, key);

    /// <summary>The caller must keep the database open, and destroy the iterator before its read options.</summary>
    internal nint NewIterator(Family family, nint readOptions) => rocksdb_create_iterator_cf(handle, readOptions, FamilyHandle(family));

    internal nint NewSnapshot() => rocksdb_create_snapshot(handle);

    internal void ReleaseSnapshot(nint snapshot) => rocksdb_release_snapshot(handle, snapshot);

    /// <summary>Writes a batch without the WAL. The caller must keep the database open.</summary>
    internal void Write(nint batch)
    {
        rocksdb_write(handle, _writeOptions, batch, out nint error);
        if (error != 0) Throw(error);
    }

    /// <summary>Flushes all column families atomically and waits for completion. The caller must keep the database open.</summary>
    internal void Flush()
    {
        lock (_familiesLock)
        {
            rocksdb_flush_cfs(handle, _flushOptions, _families, _families.Length, out nint error);
            if (error != 0) Throw(error);
        }
    }

    /// <summary>Moves an SST file into the data family. The caller must keep the database open.</summary>
    internal void Ingest(string path)
    {
        nint options = rocksdb_ingestexternalfileoptions_create();
        rocksdb_ingestexternalfileoptions_set_move_files(options, 1);
        rocksdb_ingest_external_file(handle, [path], 1, options, out nint error);
        rocksdb_ingestexternalfileoptions_destroy(options);
        if (error != 0) Throw(error);
    }

    /// <summary>The caller must keep the database open.</summary>
    internal void Checkpoint(string directory)
    {
        nint checkpoint = rocksdb_checkpoint_object_create(handle, out nint error);
        if (error != 0) Throw(error);
        rocksdb_checkpoint_create(checkpoint, directory, 0, out error);
        rocksdb_checkpoint_object_destroy(checkpoint);
        if (error != 0) throw ReportIfCorrupt(RocksError.ForCheck(RocksError.TakeMessage(error), Directory));
    }

    /// <summary>
    /// Deletes the SST files that contain only keys in [start, end]. The deletion is durable immediately. The caller must keep the database
    /// open.
    /// </summary>
    internal void DeleteFiles(Family family, ReadOnlySpan<byte> start, ReadOnlySpan<byte> end)
    {
        fixed (byte* first = start)
        fixed (byte* limit = end)
        {
            rocksdb_delete_file_in_range_cf(
                handle, FamilyHandle(family), first, (nuint)start.Length, limit, (nuint)end.Length, out nint error);
            if (error != 0) Throw(error);
        }
    }

    /// <summary>The caller must keep the database open.</summary>
    internal void CompactDeleted(Family family, ReadOnlySpan<byte> first, ReadOnlySpan<byte> last) =>
        DeletedRangeCompactor.Compact(handle, FamilyHandle(family), first, last);

    /// <summary>The caller must keep the database open.</summary>
    internal long LatestSequence => (long)rocksdb_get_latest_sequence_number(handle);

    /// <summary>The caller must keep the database open.</summary>
    internal bool HasSnapshotBefore(long sequence) =>
        GetProperty(Family.Data, "rocksdb.oldest-snapshot-sequence") is > 0 and var oldest && oldest < sequence;

    /// <summary>
    /// Rewrites all SST and blob files to drop deleted and overwritten records. <see cref="CancelViews"/> cancels the rewrite. The caller
    /// must keep the database open.
    /// </summary>
    internal void RewriteFiles(CancellationToken cancellationToken)
    {
        using var linked = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, Closing);
        foreach (nint family in _families) Rewrite(family, default, default, blobShare: 1, linked.Token);
    }

    /// <summary>Like <see cref="RewriteFiles"/>, for the data files with keys in [first, last]. An empty end is open.</summary>
    internal void RewriteRange(ReadOnlySpan<byte> first, ReadOnlySpan<byte> last) =>
        Rewrite(FamilyHandle(Family.Data), first, last, blobShare: 0, Closing);

    private void Rewrite(nint family, ReadOnlySpan<byte> first, ReadOnlySpan<byte> last, double blobShare, CancellationToken token)
    {
        try
        {
            SstFileRewriter.Run(handle, Directory, family, first, last, token, blobShare);
        }
        catch (StorageException)
        {
            // RocksDB reveals the cause, such as a damaged file, only by failing the next write.
            nint empty = rocksdb_writebatch_create();
            rocksdb_write(handle, _writeOptions, empty, out nint error);
            rocksdb_writebatch_destroy(empty);
            if (error != 0) Throw(error);
            throw;
        }
    }

    /// <summary>
    /// Lists the files in the database's directory that are obsolete or still being written. The caller must keep the database open.
    /// </summary>
    internal HashSet<string> ListUnusedFiles() => SstFileRewriter.ListUnusedFiles(handle, Directory);

    /// <summary>Starts a new MANIFEST, which lists only the current files. The caller must keep the database open.</summary>
    /// <param name="flush">
    /// A callback that must flush at least one SST file. Only then does RocksDB check whether to start a new MANIFEST.
    /// </param>
    internal void RollManifest(Action flush)
    {
        SetManifestLimit(bytes: 1, growthPercent: 0);
        flush();
        SetManifestLimit(TableDatabaseOptions.MaxManifestBytes, TableDatabaseOptions.ManifestGrowthPercent);

        void SetManifestLimit(int bytes, int growthPercent)
        {
            SetOption("max_manifest_file_size", bytes);
            SetOption("max_manifest_space_amp_pct", growthPercent);
        }
    }

    /// <summary>A counter that increases with every flush and compaction. The caller must keep the database open.</summary>
    internal long FilesVersion => SumProperty("rocksdb.current-super-version-number");

    /// <summary>The caller must keep the database open.</summary>
    internal List<LiveFile> ListFiles() => SstMergePicker.List(handle);

    /// <summary>Rewrites adjacent files of one level as one file, on this thread. The caller must keep the database open.</summary>
    /// <returns>False if nothing was merged, for example because a background compaction is already using one of the files.</returns>
    internal bool TryMerge(LiveFile[] run)
    {
        nint options = rocksdb_compaction_options_create();
        rocksdb_compaction_options_set_compression(options, UseLevelCompression);
        string[] names = [.. run.Select(static file => file.Name)];
        rocksdb_compact_files_cf(
            handle, FamilyHandle(run[0].Family), options, names, (nuint)names.Length, run[0].Level, 0, 0, 0, 0, out nint error);
        rocksdb_compaction_options_destroy(options);
        if (error == 0) return true;
        string text = RocksError.TakeMessage(error);
        // The C API has no status codes, so match the text. These errors are harmless. "Aborted" means that a file is already being
        // compacted, "invalid argument" that a file is gone or has changed level, and "incomplete" that cancelling RewriteFiles stopped all
        // manual compactions.
        if (text.Split(':')[0] is "Operation aborted" or "Invalid argument" or "Result incomplete")
            return false;
        throw ReportIfCorrupt(RocksError.Of(text, Directory));
    }

    /// <summary>
    /// Adjusts the open-file limit to the number of SST files. Calls must not overlap, and the caller must keep the database open.
    /// </summary>
    internal void AdjustOpenFileLimit(int files) => LimitOpenFiles(_openFiles.AdjustMaxOpenFiles(this, files));

    private void LimitOpenFiles(int limit)
    {
        if (limit == _maxOpenFiles) return;
        SetOption("max_open_files", limit);
        _maxOpenFiles = limit;
    }

    private void SetOption(string name, int value)
    {
        rocksdb_set_db_options(handle, 1, [name], [value.ToString(CultureInfo.InvariantCulture)], out nint error);
        if (error != 0) Throw(error);
    }

    /// <summary>
    /// Runs a check of the database's files, and reports any damage that it finds. RocksDB deletes no file meanwhile. The caller must keep
    /// the database open.
    /// </summary>
    internal void RunFileCheck(Action check)
    {
        rocksdb_disable_file_deletions(handle, out nint error);
        if (error != 0) Throw(error);
        try
        {
            check();
        }
        catch (StorageCorruptionException e)
        {
            throw _isDisposed ? new TableClosedException($"The table store in {Directory} is closed.") : ReportIfCorrupt(e);
        }
        finally
        {
            rocksdb_enable_file_deletions(handle, out error);
            if (error != 0) Throw(error);
        }
    }

    [DoesNotReturn]
    private void Throw(nint error) => throw ReportIfCorrupt(RocksError.Of(RocksError.TakeMessage(error), Directory));

    private StorageException ReportIfCorrupt(StorageException failure)
    {
        if (failure is StorageCorruptionException && !_isDisposed) OnDamage?.Invoke(failure.Message);
        return failure;
    }

    /// <summary>The caller must keep the database open.</summary>
    internal long GetProperty(Family family, string name)
    {
        if (rocksdb_property_int_cf(handle, FamilyHandle(family), name, out ulong value) != 0)
            throw new InvalidOperationException($"RocksDB does not know the property {name}");
        return (long)value;
    }

    /// <summary>
    /// Throws the exception for a failed read. A read of a dropped table can fail simply because its files are gone, so in that case the
    /// table is reported as closed rather than damaged.
    /// </summary>
    [DoesNotReturn]
    internal void ThrowReadError(nint error)
    {
        string text = RocksError.TakeMessage(error);
        if (_isDisposed && !System.IO.Directory.Exists(Directory))
            throw new TableClosedException($"The table store in {Directory} was deleted.");
        throw ReportIfCorrupt(RocksError.Of(text, Directory));
    }

    internal nint FamilyHandle(Family family) => _families[(int)family];

    protected override void Dispose(bool disposing)
    {
        _isDisposed = true;
        base.Dispose(disposing);
    }

    protected override bool ReleaseHandle()
    {
        foreach (nint family in _families) rocksdb_column_family_handle_destroy(family);
        rocksdb_close(handle);
        _openFiles.Release(this);
        rocksdb_readoptions_destroy(PointReadOptions);
        rocksdb_readoptions_destroy(_persistedReadOptions);
        rocksdb_writeoptions_destroy(_writeOptions);
        rocksdb_flushoptions_destroy(_flushOptions);
        _filesClosed.SetResult();
        return true;
    }
}

/// <summary>A reference that keeps a <c>TableDatabase</c> open for the scope of a <c>using</c>.</summary>
internal readonly ref struct DatabasePin(TableDatabase database)
{
    public void Dispose() => database.DangerousRelease();
}
