using System.Diagnostics.CodeAnalysis;
using System.Globalization;
using System.Runtime.InteropServices;
using Regatta.Core;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>The RocksDB column families of a table's database: user keys, recent changes, and metadata.</summary>
internal enum Family
{
    Data = 0,
    Changelog = 1,
    Meta = 2,
}

/// <summary>
/// The open RocksDB database of one table, reference-counted so that no native object is used after it is freed. After Dispose no new
/// references are given out, and releasing the last one closes the database. Call members marked "needs a reference" only while holding
/// one, from <c>Lease</c> or <c>AddReference</c>.
/// </summary>
internal sealed unsafe class TableDatabase : SafeHandle
{
    private const int PersistedTier = 2;
    private const int CompressionOfLevel = 0xff;

    /// <summary>RocksDB accepts a lower <c>max_open_files</c> only once the database is open.</summary>
    private const int LeastFilesAtOpen = 20;

    private readonly nint[] _families;
    private readonly nint _writeOptions;
    private readonly nint _flushOptions;
    private readonly nint _persistedOptions;
    private readonly CancellationTokenSource _ending = new();
    private readonly TaskCompletionSource _released = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly OpenFileBudget _openFiles;
    private int _maxOpenFiles;
    private volatile bool _isDisposed;

    private TableDatabase(string directory, SharedResources shared, StorageOptions wanted, bool create) : base(0, ownsHandle: true)
    {
        _families = new nint[TableDatabaseOptions.FamilyNames.Length];
        _openFiles = shared.OpenFiles;
        int limit = _openFiles.Reserve(this, create ? 0 : System.IO.Directory.GetFiles(directory, "*.sst").Length);
        _maxOpenFiles = limit < 0 ? limit : Math.Max(limit, LeastFilesAtOpen);
        using var options = new TableDatabaseOptions(shared, wanted, create, _maxOpenFiles);
        nint database = rocksdb_open_column_families(
            options.Database, directory, _families.Length, TableDatabaseOptions.FamilyNames, options.Families, _families, out nint error);
        if (error != 0)
        {
            _openFiles.Release(this);
            throw RocksError.OfOpen(RocksError.Text(error), directory);
        }

        Directory = directory;
        PointOptions = rocksdb_readoptions_create();
        _persistedOptions = rocksdb_readoptions_create();
        rocksdb_readoptions_set_read_tier(_persistedOptions, PersistedTier);
        _writeOptions = rocksdb_writeoptions_create();
        rocksdb_writeoptions_disable_WAL(_writeOptions, 1);
        _flushOptions = rocksdb_flushoptions_create();
        rocksdb_flushoptions_set_wait(_flushOptions, 1);
        SetHandle(database);
        try
        {
            LimitOpenFiles(limit);
        }
        catch
        {
            Dispose();
            throw;
        }
    }

    internal string Directory { get; }

    /// <summary>Keys of the data that were deleted and not compacted since.</summary>
    internal DeletedSpan Deleted { get; } = new();

    /// <summary>True after Dispose. <see cref="SafeHandle.IsClosed"/> is true only after the last reference was released.</summary>
    internal bool IsDisposed => _isDisposed;

    /// <summary>Completes when RocksDB has closed its files. <see cref="SafeHandle.IsClosed"/> is true earlier.</summary>
    internal Task Released => _released.Task;

    /// <summary>Cancelled by <see cref="EndViews"/>.</summary>
    internal CancellationToken Ending => _ending.Token;

    /// <summary>Read options without a snapshot, never changed: any number of threads may use them.</summary>
    internal nint PointOptions { get; }

    public override bool IsInvalid => handle == 0;

    /// <param name="create">True: the directory must not contain a database; false: it must contain a complete one.</param>
    internal static TableDatabase Open(string directory, StorageEnvironment environment, bool create) => environment.Share(shared =>
    {
        if (RecordHeaders.FindDamage(directory) is { } damage) throw RocksError.Corrupt(directory, damage);
        return new TableDatabase(directory, shared, environment.Options, create);
    });

    /// <summary>Keeps the database open until disposed.</summary>
    /// <exception cref="TableClosedException">It is closed.</exception>
    internal DatabaseLease Lease()
    {
        AddReference();
        return new DatabaseLease(this);
    }

    /// <summary>Cancels long reads. Callbacks run on other threads.</summary>
    internal void EndViews() => _ = _ending.CancelAsync();

    /// <exception cref="TableClosedException"><see cref="EndViews"/> was called.</exception>
    internal void ThrowIfEnding()
    {
        if (_ending.IsCancellationRequested)
            throw new TableClosedException($"The table store in {Directory} is being closed.");
    }

    /// <summary>As <see cref="Lease"/>, for references that outlive a method; ended by <see cref="SafeHandle.DangerousRelease"/>.</summary>
    internal void AddReference()
    {
        bool added = false;
        try
        {
            // SafeHandle itself gives out new references as long as an old one exists.
            ObjectDisposedException.ThrowIf(_isDisposed, this);
            DangerousAddRef(ref added);
        }
        catch (ObjectDisposedException)
        {
            throw new TableClosedException($"The table store in {Directory} is closed.");
        }
    }

    /// <summary>Needs a reference.</summary>
    internal PinnedValue Get(Family family, nint readOptions, ReadOnlySpan<byte> key)
    {
        fixed (byte* start = key)
        {
            nint slice = rocksdb_get_pinned_cf(handle, readOptions, Handle(family), start, (nuint)key.Length, out nint error);
            if (error != 0) ThrowRead(error);
            return new PinnedValue(slice);
        }
    }

    /// <summary>Reads the flushed data, without unflushed writes. Needs a reference.</summary>
    internal PinnedValue GetPersisted(Family family, ReadOnlySpan<byte> key) => Get(family, _persistedOptions, key);

    /// <summary>Needs a reference; the caller destroys the iterator, then the options.</summary>
    internal nint NewIterator(Family family, nint readOptions) => rocksdb_create_iterator_cf(handle, readOptions, Handle(family));

    internal nint NewSnapshot() => rocksdb_create_snapshot(handle);

    internal void ReleaseSnapshot(nint snapshot) => rocksdb_release_snapshot(handle, snapshot);

    /// <summary>Writes a batch without the WAL. Needs a reference.</summary>
    internal void Write(nint batch)
    {
        rocksdb_write(handle, _writeOptions, batch, out nint error);
        if (error != 0) RocksError.Throw(error, Directory);
    }

    /// <summary>Brings all families to disk in one atomic step and waits for it. Needs a reference.</summary>
    internal void Flush()
    {
        rocksdb_flush_cfs(handle, _flushOptions, _families, _families.Length, out nint error);
        if (error != 0) RocksError.Throw(error, Directory);
    }

    /// <summary>Needs a reference.</summary>
    internal void Checkpoint(string directory)
    {
        nint checkpoint = rocksdb_checkpoint_object_create(handle, out nint error);
        if (error != 0) RocksError.Throw(error, Directory);
        rocksdb_checkpoint_create(checkpoint, directory, 0, out error);
        rocksdb_checkpoint_object_destroy(checkpoint);
        if (error != 0) RocksError.Throw(error, Directory);
    }

    /// <summary>Deletes files that only contain keys in [start, end): durable at once. Needs a reference.</summary>
    internal void DeleteFiles(Family family, ReadOnlySpan<byte> start, ReadOnlySpan<byte> end)
    {
        fixed (byte* first = start)
        fixed (byte* limit = end)
        {
            rocksdb_delete_file_in_range_cf(
                handle, Handle(family), first, (nuint)start.Length, limit, (nuint)end.Length, out nint error);
            if (error != 0) RocksError.Throw(error, Directory);
        }
    }

    /// <summary>As <see cref="DeletedKeys.Compact"/>. Needs a reference.</summary>
    internal void CompactDeleted(Family family, ReadOnlySpan<byte> first, ReadOnlySpan<byte> last) =>
        DeletedKeys.Compact(handle, Handle(family), first, last);

    /// <summary>RocksDB's number of the last write. Needs a reference.</summary>
    internal long Sequence => (long)rocksdb_get_latest_sequence_number(handle);

    /// <summary>Whether a view is open that does not see this write. Needs a reference.</summary>
    internal bool HasSnapshotBefore(long sequence) =>
        Property(Family.Data, "rocksdb.oldest-snapshot-sequence") is > 0 and var oldest && oldest < sequence;

    /// <summary>As <see cref="FileRewrite.Run"/>, for all keys. <see cref="EndViews"/> cancels it. Needs a reference.</summary>
    internal void RewriteFiles(CancellationToken cancellationToken)
    {
        using var either = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, Ending);
        foreach (nint family in _families) FileRewrite.Run(handle, family, default, default, either.Token);
    }

    /// <summary>As <see cref="FileRewrite.UnusedFiles"/>. Needs a reference.</summary>
    internal HashSet<string> UnusedFiles() => FileRewrite.UnusedFiles(handle, Directory);

    /// <summary>Starts a new MANIFEST, which lists only the current files. Needs a reference.</summary>
    /// <param name="flush">Must write a file: RocksDB checks the size of its MANIFEST only then.</param>
    internal void RollManifest(Action flush)
    {
        Limit(bytes: 1, growthPercent: 0);
        flush();
        Limit(TableDatabaseOptions.ManifestBytes, TableDatabaseOptions.ManifestGrowthPercent);

        void Limit(int bytes, int growthPercent)
        {
            SetOption("max_manifest_file_size", bytes);
            SetOption("max_manifest_space_amp_pct", growthPercent);
        }
    }

    /// <summary>Grows with every flush and compaction. Needs a reference.</summary>
    internal long FilesVersion => Enum.GetValues<Family>().Sum(family => Property(family, "rocksdb.current-super-version-number"));

    /// <summary>As <see cref="SmallFiles.List"/>. Needs a reference.</summary>
    internal List<LiveFile> Files() => SmallFiles.List(handle);

    /// <summary>Rewrites adjacent files of one level as one file, on this thread. Needs a reference.</summary>
    /// <returns>False: a background compaction has taken one of the files, and nothing was done.</returns>
    internal bool TryMerge(LiveFile[] run)
    {
        nint options = rocksdb_compaction_options_create();
        rocksdb_compaction_options_set_compression(options, CompressionOfLevel);
        string[] names = [.. run.Select(static file => file.Name)];
        rocksdb_compact_files_cf(
            handle, Handle(run[0].Family), options, names, (nuint)names.Length, run[0].Level, 0, 0, 0, 0, out nint error);
        rocksdb_compaction_options_destroy(options);
        if (error == 0) return true;
        string text = RocksError.Text(error);
        // The C API has no status codes. Aborted: a file is being compacted. Invalid argument: it is gone, or at another level.
        // Incomplete: RewriteFiles was cancelled, which ends all manual compactions.
        if (text.Split(':')[0] is "Operation aborted" or "Invalid argument" or "Result incomplete")
            return false;
        throw RocksError.Of(text, Directory);
    }

    /// <summary>Adjusts the limit of open files to the number of data files. One thread at a time. Needs a reference.</summary>
    internal void ReserveOpenFiles(int files) => LimitOpenFiles(_openFiles.Reserve(this, files));

    private void LimitOpenFiles(int limit)
    {
        if (limit == _maxOpenFiles) return;
        SetOption("max_open_files", limit);
        _maxOpenFiles = limit;
    }

    private void SetOption(string name, int value)
    {
        rocksdb_set_db_options(handle, 1, [name], [value.ToString(CultureInfo.InvariantCulture)], out nint error);
        if (error != 0) RocksError.Throw(error, Directory);
    }

    /// <summary>Reads every block of every file. Needs a reference.</summary>
    internal void VerifyChecksums()
    {
        rocksdb_verify_checksum(handle, out nint error);
        if (error != 0) RocksError.Throw(error, Directory);
    }

    /// <summary>Reads a numeric property of RocksDB. Needs a reference.</summary>
    internal long Property(Family family, string name)
    {
        if (rocksdb_property_int_cf(handle, Handle(family), name, out ulong value) != 0)
            throw new InvalidOperationException($"RocksDB does not know the property {name}");
        return (long)value;
    }

    /// <summary>
    /// Throws the error of a read. The files of a dropped table have no names any more, so RocksDB cannot reopen those that it had closed.
    /// </summary>
    [DoesNotReturn]
    internal void ThrowRead(nint error)
    {
        string text = RocksError.Text(error);
        if (_isDisposed && !System.IO.Directory.Exists(Directory))
            throw new TableClosedException($"The table store in {Directory} was deleted.");
        throw RocksError.Of(text, Directory);
    }

    internal nint Handle(Family family) => _families[(int)family];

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
        rocksdb_readoptions_destroy(PointOptions);
        rocksdb_readoptions_destroy(_persistedOptions);
        rocksdb_writeoptions_destroy(_writeOptions);
        rocksdb_flushoptions_destroy(_flushOptions);
        _released.SetResult();
        return true;
    }
}

/// <summary>A reference that keeps a <c>TableDatabase</c> open for the scope of a <c>using</c>. Unrelated to etcd's leases.</summary>
internal readonly ref struct DatabaseLease(TableDatabase database)
{
    public void Dispose() => database.DangerousRelease();
}
