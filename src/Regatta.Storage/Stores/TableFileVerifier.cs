using Regatta.Core;
using Regatta.Platform;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Stores;

/// <summary>
/// Checks a table's files against the checksums that RocksDB wrote them with. A hash that is computed while a file is copied cannot do
/// that, because it covers earlier damage, too. No method changes the files or uses a node's block cache. Thread-safe.
/// </summary>
public static class TableFileVerifier
{
    private const int CacheBytes = 1 << 20;

    /// <summary>Checks every block of a closed table, a checkpoint or a snapshot. Blocks while it reads all files.</summary>
    /// <returns>The state that the files hold.</returns>
    /// <exception cref="StorageCorruptionException">A file is missing, damaged or unreadable.</exception>
    /// <exception cref="StorageException">The check could not run.</exception>
    public static AppliedState Verify(string directory) => Verify(directory, withBlocks: true);

    /// <summary>Returns the state that a damaged table has flushed, or null if both records of it are lost.</summary>
    public static AppliedState? FindFlushedState(string directory)
    {
        return Try(() => FlushedStateFile.Read(directory)) ?? Try(() => ReadState(directory, withBlocks: false));

        static AppliedState? Try(Func<AppliedState> read)
        {
            try
            {
                return read();
            }
            catch (StorageCorruptionException)
            {
                return null;
            }
        }
    }

    /// <param name="withBlocks">If false, checks only what opening the table would read.</param>
    internal static AppliedState Verify(string directory, bool withBlocks)
    {
        // Read FLUSHED first: if the table is open, its database can only have advanced since.
        AppliedState flushed = FlushedStateFile.Read(directory);
        AppliedState state = ReadState(directory, withBlocks);
        FlushedStateFile.Verify(directory, flushed, state);
        return state;
    }

    /// <summary>Checks every block of one SST or blob file, as it is on the disk.</summary>
    /// <param name="scratchPath">An unused path on the same file system.</param>
    internal static void VerifyFile(string directory, LiveFile file, string scratchPath)
    {
        string path = Path.Join(directory, file.Name);
        if (!File.Exists(path)) throw RocksError.Corrupt(directory, $"the file {Path.GetFileName(path)} is missing");
        if (BlobFiles.IsBlobFile(path))
        {
            FileSystem.DropFromPageCache(path);
            BlobFiles.Verify(directory, file);
            return;
        }

        try
        {
            // Direct I/O reaches the disk, and takes nothing out of the page cache that clients are reading.
            VerifyByIngesting(path, scratchPath, directReads: true);
        }
        catch (StorageException)
        {
            // Not every file system supports it, and its refusal can look like damage. So only an ordinary read can blame the file.
            FileSystem.DropFromPageCache(path);
            VerifyByIngesting(path, scratchPath, directReads: false);
        }
    }

    // RocksDB's C API checks a single file only when it ingests it. So this links the file into a temporary database.
    private static void VerifyByIngesting(string path, string scratchPath, bool directReads)
    {
        string directory = Path.GetDirectoryName(path)!;
        (nint options, nint ingestOptions) = (NewOptions(create: true, directReads), rocksdb_ingestexternalfileoptions_create());
        rocksdb_ingestexternalfileoptions_set_allow_db_generated_files(ingestOptions, 1);
        rocksdb_ingestexternalfileoptions_set_link_files(ingestOptions, 1);
        rocksdb_ingestexternalfileoptions_set_snapshot_consistency(ingestOptions, 0);
        rocksdb_ingestexternalfileoptions_set_verify_checksums_before_ingest(ingestOptions, 1);
        nint database = rocksdb_open(options, scratchPath, out nint error);
        try
        {
            if (error != 0) throw new StorageException($"Cannot create {scratchPath}: {RocksError.TakeMessage(error)}");
            rocksdb_ingest_external_file(database, [path], 1, ingestOptions, out error);
            if (error != 0) throw RocksError.ForCheck($"{RocksError.TakeMessage(error)} (in {Path.GetFileName(path)})", directory);
        }
        finally
        {
            if (database != 0) rocksdb_close(database);
            rocksdb_ingestexternalfileoptions_destroy(ingestOptions);
            rocksdb_options_destroy(options);
            if (Directory.Exists(scratchPath)) Directory.Delete(scratchPath, recursive: true);
        }
    }

    private static unsafe AppliedState ReadState(string directory, bool withBlocks)
    {
        if (WalHeaderCheck.FindDamage(directory) is { } damage) throw RocksError.Corrupt(directory, damage);
        (nint options, nint readOptions) = (NewOptions(create: false, directReads: false), rocksdb_readoptions_create());
        string[] names = TableDatabaseOptions.ListFamilies(options, directory);
        nint[] families = new nint[names.Length];
        nint database = rocksdb_open_for_read_only_column_families(
            options, directory, names.Length, names, [.. names.Select(_ => options)], families, 0, out nint error);
        try
        {
            if (error == 0 && withBlocks) rocksdb_verify_checksum(database, out error);
            if (error != 0) throw RocksError.ForCheck(RocksError.TakeMessage(error), directory);
            foreach (LiveFile file in names.Length > (int)Family.Values ? BlobFiles.List(database, directory) : [])
            {
                if (withBlocks) BlobFiles.Verify(directory, file);
                else BlobFiles.VerifyLength(directory, file);
            }

            fixed (byte* key = MetaRecord.AppliedKey)
            {
                using PinnedValue stored = new(
                    rocksdb_get_pinned_cf(
                        database, readOptions, families[(int)Family.Meta], key, (nuint)MetaRecord.AppliedKey.Length, out error));
                if (error != 0)
                    throw RocksError.ForCheck(RocksError.TakeMessage(error), directory);
                return AppliedStateStorage.Decode(stored, directory);
            }
        }
        finally
        {
            if (database != 0)
            {
                foreach (nint family in families) rocksdb_column_family_handle_destroy(family);
                rocksdb_close(database);
            }

            rocksdb_readoptions_destroy(readOptions);
            rocksdb_options_destroy(options);
        }
    }

    private static nint NewOptions(bool create, bool directReads)
    {
        nint cache = rocksdb_cache_create_lru(CacheBytes);
        nint options = RocksOptions.Create(cache, [
            $"create_if_missing={(create ? "true" : "false")}", "disable_auto_compactions=true", "max_open_files=20",
            "table_cache_numshardbits=0", "max_file_opening_threads=1", "skip_stats_update_on_db_open=true", "allow_fallocate=false",
            "info_log_level=FATAL_LEVEL", "stats_dump_period_sec=0", "stats_persist_period_sec=0", "max_bgerror_resume_count=0",
            $"use_direct_reads={(directReads ? "true" : "false")}",
        ]);
        rocksdb_cache_destroy(cache);
        return options;
    }
}
