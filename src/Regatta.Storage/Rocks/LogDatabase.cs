using System.Globalization;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// The RocksDB database that stores the Raft log. It has one column family and a write-ahead log, and supports one writer and any number of
/// readers. Do not call it during or after <see cref="Dispose"/>. Failures throw a <see cref="StorageException"/> with RocksDB's error
/// message, or a <see cref="StorageCorruptionException"/> if a file is damaged.
/// </summary>
public sealed unsafe class LogDatabase : IDisposable
{
    /// <summary>The size in bytes of the largest write batch whose buffer is reused. A larger one is freed after the write.</summary>
    private const int MaxRetainedBatchBytes = 4 << 20;

    /// <summary>
    /// For all databases on the log's disk. A flush or compaction waits for each small piece of its file before it submits the next one.
    /// Otherwise a slow disk would queue the whole file, and the log's next sync would wait for it (G14).
    /// </summary>
    internal static readonly string[] BackgroundWriteSettings =
        ["bytes_per_sync=256K", "strict_bytes_per_sync=true", "writable_file_max_buffer_size=256K"];

    private readonly string _directory;
    private readonly nint _database;
    private readonly nint _family;
    private readonly nint _readOptions;
    private readonly nint _writeOptions;
    private nint _batch;

    /// <param name="settings">RocksDB's options, each as <c>name=value</c>.</param>
    public LogDatabase(string directory, long blockCacheBytes, ReadOnlySpan<string> settings)
    {
        nint cache = rocksdb_cache_create_lru((nuint)blockCacheBytes);
        nint options = RocksOptions.Create(cache, [.. BackgroundWriteSettings, .. settings]);
        nint[] families = [0];
        _directory = directory;
        _database = rocksdb_open_column_families(options, directory, 1, ["default"], [options], families, out nint error);
        rocksdb_options_destroy(options);
        rocksdb_cache_destroy(cache);
        ThrowIfError(error);
        (_family, _batch) = (families[0], rocksdb_writebatch_create());
        (_readOptions, _writeOptions) = (rocksdb_readoptions_create(), rocksdb_writeoptions_create());
        rocksdb_writeoptions_set_sync(_writeOptions, 1);
    }

    /// <summary>RocksDB notices a missing SST file when it opens, but a missing blob file only when it reads that.</summary>
    public void VerifyBlobFilesExist() => ListBlobFiles().ForEach(file => BlobFiles.VerifyLength(_directory, file));

    /// <summary>
    /// Makes later flushes write records of at least this size to blob files, so that compactions move only their addresses. A compaction
    /// moves the live records of the oldest files, and starts by itself once half of those files is garbage.
    /// </summary>
    public void EnableBlobFiles(int minRecordBytes)
    {
        string[] names =
            ["enable_blob_files", "min_blob_size", "enable_blob_garbage_collection", "blob_garbage_collection_force_threshold"];
        string[] values = ["true", minRecordBytes.ToString(CultureInfo.InvariantCulture), "true", "0.5"];
        rocksdb_set_options_cf(_database, _family, names.Length, names, values, out nint error);
        // On a full disk RocksDB changes the options, and then fails to write its OPTIONS file. No build needs them from there.
        if (error != 0) _ = RocksError.TakeMessage(error);
    }

    public long BackgroundErrorCount =>
        rocksdb_property_int_cf(_database, _family, "rocksdb.background-errors", out ulong count) == 0 ? (long)count : 0;

    public byte[]? Get(ReadOnlySpan<byte> key)
    {
        fixed (byte* start = key)
        {
            using PinnedValue value =
                new(rocksdb_get_pinned_cf(_database, _readOptions, _family, start, (nuint)key.Length, out nint error));
            ThrowIfError(error);
            return value.Found ? value.Bytes.ToArray() : null;
        }
    }

    /// <summary>Visits the keys in [start, end) with their values, in order, until the visitor returns false.</summary>
    /// <param name="withDeleted">Whether to also visit the deleted keys that the files still hold.</param>
    public void Scan(
        ReadOnlySpan<byte> start, ReadOnlySpan<byte> end, bool withDeleted, Func<ReadOnlySpan<byte>, ReadOnlySpan<byte>, bool> visit)
    {
        fixed (byte* first = start, bound = end)
        {
            nint options = rocksdb_readoptions_create();
            rocksdb_readoptions_set_fill_cache(options, 0);
            rocksdb_readoptions_set_ignore_range_deletions(options, withDeleted ? (byte)1 : (byte)0);
            rocksdb_readoptions_set_iterate_upper_bound(options, bound, (nuint)end.Length);
            nint iterator = rocksdb_create_iterator_cf(_database, options, _family);
            try
            {
                rocksdb_iter_seek(iterator, first, (nuint)start.Length);
                while (rocksdb_iter_valid(iterator) != 0 && visit(FamilyIterator.KeyOf(iterator), FamilyIterator.ValueOf(iterator)))
                    rocksdb_iter_next(iterator);
                // An iterator stops silently at a damaged block. Without this check, corruption would look like the end of the log.
                rocksdb_iter_get_error(iterator, out nint error);
                ThrowIfError(error);
            }
            finally
            {
                rocksdb_iter_destroy(iterator);
                rocksdb_readoptions_destroy(options);
            }
        }
    }

    /// <summary>Adds a record to the next <see cref="Write"/>.</summary>
    public void Put(ReadOnlySpan<byte> key, ReadOnlySpan<byte> value)
    {
        fixed (byte* k = key, v = value)
            rocksdb_writebatch_put_cf(_batch, _family, k, (nuint)key.Length, v, (nuint)value.Length);
    }

    /// <summary>Adds the deletion of [start, end) to the next <see cref="Write"/>.</summary>
    public void DeleteRange(ReadOnlySpan<byte> start, ReadOnlySpan<byte> end)
    {
        fixed (byte* first = start, limit = end)
            rocksdb_writebatch_delete_range_cf(_batch, _family, first, (nuint)start.Length, limit, (nuint)end.Length);
    }

    /// <summary>Atomically writes all pending puts and deletions, and syncs them to disk.</summary>
    public void Write()
    {
        rocksdb_write(_database, _writeOptions, _batch, out nint error);
        ThrowIfError(error);
        _ = rocksdb_writebatch_data(_batch, out nuint bytes);
        rocksdb_writebatch_clear(_batch);
        if (bytes <= MaxRetainedBatchBytes) return;
        rocksdb_writebatch_destroy(_batch);
        _batch = rocksdb_writebatch_create();
    }

    /// <summary>Flushes the memtable, then triggers a compaction to free the disk space of the deleted keys in [first, last].</summary>
    public void ReleaseSpace(ReadOnlySpan<byte> first, ReadOnlySpan<byte> last)
    {
        Flush();
        DeletedRangeCompactor.Compact(_database, _family, first, last);
    }

    /// <summary>
    /// Flushes, and then rewrites the files that overlap [first, last] to remove deleted keys. Blocks until the rewrite is done.
    /// </summary>
    public void RewriteFiles(ReadOnlySpan<byte> first, ReadOnlySpan<byte> last, CancellationToken cancellationToken)
    {
        Flush();
        // A blob file mixes the records of all keys, and stays until none of them is live.
        if (ListBlobFiles().Count > 0)
            SstFileRewriter.Run(_database, _directory, _family, default, default, cancellationToken, blobShare: 1);
        else
            SstFileRewriter.Run(_database, _directory, _family, first, last, cancellationToken);
    }

    /// <summary>Lists the files in the database's directory that are obsolete or still being written.</summary>
    public HashSet<string> ListUnusedFiles(string directory) => SstFileRewriter.ListUnusedFiles(_database, directory);

    private List<LiveFile> ListBlobFiles() => BlobFiles.List(_database, _directory);

    private void Flush()
    {
        nint options = rocksdb_flushoptions_create();
        rocksdb_flushoptions_set_wait(options, 1);
        rocksdb_flush_cfs(_database, options, [_family], 1, out nint error);
        rocksdb_flushoptions_destroy(options);
        ThrowIfError(error);
    }

    /// <summary>Must be called only once.</summary>
    public void Dispose()
    {
        rocksdb_writebatch_destroy(_batch);
        rocksdb_column_family_handle_destroy(_family);
        rocksdb_close(_database);
        rocksdb_readoptions_destroy(_readOptions);
        rocksdb_writeoptions_destroy(_writeOptions);
    }

    private static void ThrowIfError(nint error)
    {
        if (error == 0) return;
        string text = RocksError.TakeMessage(error);
        throw RocksError.IsUnreadable(text) ? new StorageCorruptionException(text) : new StorageException(text);
    }
}
