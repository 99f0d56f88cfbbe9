using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>Removes the bytes of deleted and overwritten records from the files of a RocksDB database.</summary>
internal static unsafe class SstFileRewriter
{
    /// <summary>
    /// Forces a compaction to rewrite the bottommost level too. By default RocksDB only moves files there, without rewriting them.
    /// </summary>
    private const byte ForceLastLevel = 2;

    private const int ForceBlobGarbageCollection = 0;

    /// <summary>
    /// Synchronously rewrites the files that have keys in [first, last]. A deleted record stays on disk if its deletion has not been
    /// flushed, or if a RocksDB snapshot can still see it.
    /// </summary>
    /// <param name="first">
    /// The first key of the range. An empty span, here or in <paramref name="last"/>, leaves that end unbounded.
    /// </param>
    /// <param name="blobShare">The share of the family's blob files, from the oldest, that are rewritten too. From 0 to 1.</param>
    /// <exception cref="StorageException">The compaction failed.</exception>
    internal static void Run(
        nint database, string directory, nint family, ReadOnlySpan<byte> first, ReadOnlySpan<byte> last, CancellationToken token,
        double blobShare = 0)
    {
        nint options = rocksdb_compactoptions_create();
        rocksdb_compactoptions_set_bottommost_level_compaction(options, ForceLastLevel);
        rocksdb_compactoptions_set_blob_garbage_collection_policy(options, ForceBlobGarbageCollection);
        rocksdb_compactoptions_set_blob_garbage_collection_age_cutoff(options, blobShare);
        bool isDisabled = false;
        using (token.Register(Disable))
        {
            fixed (byte* start = first, limit = last)
                rocksdb_compact_range_cf_opt(database, family, options, start, (nuint)first.Length, limit, (nuint)last.Length);
        }

        rocksdb_compactoptions_destroy(options);
        if (isDisabled) rocksdb_enable_manual_compaction(database);
        // RocksDB's C API does not return the compaction's status, so check for cancellation and errors separately.
        token.ThrowIfCancellationRequested();
        if (rocksdb_property_int(database, "rocksdb.background-errors", out ulong errors) != 0 || errors > 0)
            throw new StorageException($"RocksDB could not rewrite its files to erase deleted data; see {Path.Combine(directory, "LOG")}");

        void Disable()
        {
            isDisabled = true;
            rocksdb_disable_manual_compaction(database);
        }
    }

    /// <summary>
    /// Lists the files in the directory that are not live in the database: obsolete files that a reader still holds or that await deletion,
    /// and files still being written.
    /// </summary>
    internal static HashSet<string> ListUnusedFiles(nint database, string directory)
    {
        return
        [
            .. ListFiles("*.sst").Except(SstMergePicker.List(database).Select(static file => Path.GetFileName(file.Name))),
            .. ListFiles("*" + BlobFiles.Extension).Except(BlobFiles.List(database, directory).Select(static file => file.Name)),
            .. ListFiles("*.log").SkipLast(1),
            .. ListFiles("MANIFEST-*").SkipLast(1),
        ];

        IEnumerable<string> ListFiles(string pattern) =>
            Directory.GetFiles(directory, pattern).Select(static path => Path.GetFileName(path))
                .OrderBy(static name => name.Length).ThenBy(static name => name, StringComparer.Ordinal);
    }
}
