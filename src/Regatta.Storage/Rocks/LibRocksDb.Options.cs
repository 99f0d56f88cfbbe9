using System.Runtime.InteropServices;

namespace Regatta.Storage.Rocks;

internal static unsafe partial class LibRocksDb
{
    [LibraryImport(Library)]
    internal static partial nint rocksdb_options_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_options_destroy(nint options);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial void rocksdb_get_options_from_string(nint basis, string text, nint result, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_options_set_disable_auto_compactions(nint options, int isDisabled);

    [LibraryImport(Library)]
    internal static partial void rocksdb_options_set_env(nint options, nint env);

    [LibraryImport(Library)]
    internal static partial void rocksdb_options_set_write_buffer_manager(nint options, nint manager);

    [LibraryImport(Library)]
    internal static partial void rocksdb_options_set_block_based_table_factory(nint options, nint table);

    [LibraryImport(Library)]
    internal static partial void rocksdb_options_add_compact_on_deletion_collector_factory(nint options, nuint window, nuint deletions);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_block_based_options_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_block_based_options_set_block_cache(nint table, nint cache);

    [LibraryImport(Library)]
    internal static partial void rocksdb_block_based_options_destroy(nint table);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_readoptions_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_readoptions_set_iterate_lower_bound(nint options, byte* key, nuint keyLength);

    [LibraryImport(Library)]
    internal static partial void rocksdb_readoptions_set_iterate_upper_bound(nint options, byte* key, nuint keyLength);

    [LibraryImport(Library)]
    internal static partial void rocksdb_readoptions_set_ignore_range_deletions(nint options, byte ignores);

    [LibraryImport(Library)]
    internal static partial void rocksdb_readoptions_set_read_tier(nint options, int tier);

    [LibraryImport(Library)]
    internal static partial void rocksdb_readoptions_set_snapshot(nint options, nint snapshot);

    [LibraryImport(Library)]
    internal static partial void rocksdb_readoptions_set_fill_cache(nint options, byte fills);

    [LibraryImport(Library)]
    internal static partial void rocksdb_readoptions_destroy(nint options);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_writeoptions_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_writeoptions_disable_WAL(nint options, int disables);

    [LibraryImport(Library)]
    internal static partial void rocksdb_writeoptions_set_sync(nint options, byte syncs);

    [LibraryImport(Library)]
    internal static partial void rocksdb_writeoptions_destroy(nint options);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_flushoptions_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_flushoptions_set_wait(nint options, byte waits);

    [LibraryImport(Library)]
    internal static partial void rocksdb_flushoptions_destroy(nint options);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_compactoptions_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_compactoptions_set_bottommost_level_compaction(nint options, byte mode);

    [LibraryImport(Library)]
    internal static partial void rocksdb_compactoptions_destroy(nint options);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_compaction_options_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_compaction_options_set_compression(nint options, int compression);

    [LibraryImport(Library)]
    internal static partial void rocksdb_compaction_options_destroy(nint options);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_cache_create_hyper_clock(nuint capacity, nuint entryBytes);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_cache_create_lru(nuint capacity);

    [LibraryImport(Library)]
    internal static partial nuint rocksdb_cache_get_usage(nint cache);

    [LibraryImport(Library)]
    internal static partial void rocksdb_cache_destroy(nint cache);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_write_buffer_manager_create(nuint bytes, byte stalls);

    [LibraryImport(Library)]
    internal static partial nuint rocksdb_write_buffer_manager_memory_usage(nint manager);

    [LibraryImport(Library)]
    internal static partial void rocksdb_write_buffer_manager_destroy(nint manager);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_create_default_env();

    [LibraryImport(Library)]
    internal static partial void rocksdb_env_set_background_threads(nint env, int threads);

    [LibraryImport(Library)]
    internal static partial void rocksdb_env_set_high_priority_background_threads(nint env, int threads);

    [LibraryImport(Library)]
    internal static partial void rocksdb_env_destroy(nint env);
}
