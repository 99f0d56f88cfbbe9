using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Builds and owns the native RocksDB options for opening one table's database: column families that are flushed atomically, and no
/// WAL. Disposed as soon as the database is open.
/// </summary>
internal sealed class TableDatabaseOptions : IDisposable
{
    /// <summary>RocksDB always creates "default", so user data goes there. Leaving it unused would waste memory in every table.</summary>
    internal static readonly string[] FamilyNames = ["default", "changelog", "meta", "values"];

    // RocksDB starts a new MANIFEST once the current one is larger than MaxManifestBytes and has grown by more than ManifestGrowthPercent.
    internal const int MaxManifestBytes = 4 << 20;
    internal const int ManifestGrowthPercent = 500;

    // The size of a sliding window over a file's entries. If half of the entries in any window are deletions, RocksDB marks the file for
    // compaction.
    private const int DeletionWindowEntries = 10_000;

    // RocksDB stops looking for a deleted file's blocks when too few of them are cached. At this value, that is almost never.
    private const int UncacheAggressiveness = 1000;

    private readonly SharedResources _shared;
    private readonly StorageOptions _options;

    internal TableDatabaseOptions(SharedResources shared, StorageOptions options, bool create, int maxOpenFiles)
    {
        _shared = shared;
        _options = options;
        DatabaseOptions = CreateDatabaseOptions(create ? "true" : "false", maxOpenFiles);
        // The changelog is uncompressed at every level. Since its keys only increase, RocksDB can then move its files between levels
        // without rewriting them.
        FamilyOptions =
        [
            CreateDataOptions(), CreateFamilyOptions(blockBytes: 32 << 10), CreateFamilyOptions(blockBytes: 4 << 10), CreateValuesOptions(),
        ];
    }

    internal nint DatabaseOptions { get; }

    internal nint[] FamilyOptions { get; }

    /// <summary>
    /// Returns the names of the families that a database has. It has the values family only once it has stored a separate value, so that
    /// nodes of storage version 12 can open it until then.
    /// </summary>
    internal static string[] ListFamilies(nint options, string directory)
    {
        nint names = rocksdb_list_column_families(options, directory, out nuint count, out nint error);
        rocksdb_list_column_families_destroy(names, count);
        // Opening the database reports the same error.
        if (error != 0) _ = RocksError.TakeMessage(error);
        return (int)count > (int)Family.Values ? FamilyNames : FamilyNames[..(int)Family.Values];
    }

    /// <summary>Makes the database open as <see cref="CompactionSwitch.Suspend"/> would leave it.</summary>
    internal void SuspendCompactions()
    {
        rocksdb_options_set_disable_auto_compactions(FamilyOptions[(int)Family.Data], 1);
        rocksdb_options_set_disable_auto_compactions(FamilyOptions[(int)Family.Changelog], 1);
    }

    public void Dispose()
    {
        foreach (nint family in FamilyOptions) rocksdb_options_destroy(family);
        rocksdb_options_destroy(DatabaseOptions);
    }

    private nint CreateDatabaseOptions(string create, int maxOpenFiles)
    {
        nint options = RocksOptions.Create(_shared.BlockCache, [
            // Create a database only for a new table, so that an existing table that lost its CURRENT file is not mistaken for a new one.
            $"create_if_missing={create}", $"create_missing_column_families={create}", $"error_if_exists={create}",
            // Flush all column families together, or a crash could leave the applied index ahead of the data.
            "atomic_flush=true",
            // Closing drops unflushed writes, just as a crash does. Callers that need them must flush first.
            "avoid_flush_during_shutdown=true",
            "paranoid_checks=true", "verify_sst_unique_id_in_manifest=true",
            // A failed flush or compaction stops the node, so RocksDB must not resume by itself.
            "max_bgerror_resume_count=0",
            $"max_open_files={maxOpenFiles}",
            // Use one shard for the open-file cache. Each shard keeps at least one file open, so the default 64 would exceed the table's
            // limit.
            "table_cache_numshardbits=0",
            .. LogDatabase.BackgroundWriteSettings,
            // A compaction would allocate 70 MB at once, and could fill the disk before the node can abort it.
            "allow_fallocate=false",
            // Each table has only one writer, so concurrent memtable writes are not needed.
            "allow_concurrent_memtable_write=false",
            $"max_background_jobs={_options.CompactionThreads + _options.FlushThreads}",
            // Keep idle tables cheap: use little memory and disk space, and run no periodic tasks.
            "info_log_level=WARN_LEVEL", "keep_log_file_num=2", "max_log_file_size=1M", "stats_dump_period_sec=0",
            "stats_persist_period_sec=0", $"max_manifest_file_size={MaxManifestBytes}",
            $"max_manifest_space_amp_pct={ManifestGrowthPercent}", "skip_stats_update_on_db_open=true",
        ]);
        rocksdb_options_set_env(options, _shared.Env);
        rocksdb_options_set_write_buffer_manager(options, _shared.WriteBufferManager);
        return options;
    }

    private nint CreateDataOptions()
    {
        nint options = CreateFamilyOptions(
            _options.BlockBytes,
            $"block_based_table_factory.filter_policy=bloomfilter:{_options.FilterBitsPerKey}",
            "block_based_table_factory.data_block_index_type=kDataBlockBinaryAndHash",
            // Cut each file's filter and index into pieces of 4 KiB, so that a cache miss costs the same in a table of any size.
            "block_based_table_factory.index_type=kTwoLevelIndexSearch", "block_based_table_factory.partition_filters=true",
            "block_based_table_factory.pin_top_level_index_and_filter=true",
            // Do not compress the first two levels. Their data is rewritten often, so compression is not worth the CPU time.
            "compression_per_level=kNoCompression:kNoCompression" + string.Concat(Enumerable.Repeat(":kLZ4Compression", 5)));
        // Compact files with many tombstones early, because range reads have to step over each tombstone.
        rocksdb_options_add_compact_on_deletion_collector_factory(options, DeletionWindowEntries, DeletionWindowEntries / 2);
        return options;
    }

    // A flush writes the values to a blob file, and compactions then move only their addresses.
    private nint CreateValuesOptions()
    {
        nint options = CreateFamilyOptions(
            blockBytes: 4 << 10, $"block_based_table_factory.filter_policy=bloomfilter:{_options.FilterBitsPerKey}",
            "enable_blob_files=true", "min_blob_size=0", "blob_file_size=64M");
        rocksdb_options_set_blob_cache(options, _shared.BlockCache);
        return options;
    }

    private nint CreateFamilyOptions(int blockBytes, params string[] extraOptions) => RocksOptions.Create(_shared.BlockCache, [
        $"write_buffer_size={_options.TableWriteBufferBytes}", "max_write_buffer_number=4",
        // Keep arena blocks small: a table in use holds at least one for each of its column families.
        "arena_block_size=32K",
        "compression=kNoCompression", "level_compaction_dynamic_level_bytes=true", "target_file_size_base=64M",
        "force_consistency_checks=true",
        // Without this delay RocksDB would soon rewrite each new bottommost file to save a few bytes, and the next backup would upload the
        // file again.
        $"bottommost_file_compaction_delay={30 * TimeSpan.SecondsPerDay}",
        $"block_based_table_factory.block_size={blockBytes}",
        // From format 6 on, checksums also cover footers and block offsets, so RocksDB detects misplaced blocks as well as altered ones.
        "block_based_table_factory.format_version=6",
        // Keep index and filter blocks in the block cache, so that memory stays bounded however large the tables grow.
        "block_based_table_factory.cache_index_and_filter_blocks=true",
        "block_based_table_factory.cache_index_and_filter_blocks_with_high_priority=true",
        "block_based_table_factory.pin_l0_filter_and_index_blocks_in_cache=true",
        // Drop the blocks of deleted files from the cache. Otherwise even a small table would fill a large cache over time.
        $"uncache_aggressiveness={UncacheAggressiveness}",
        .. extraOptions,
    ]);
}
