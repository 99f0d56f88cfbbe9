using System.Runtime.InteropServices;

namespace Regatta.Storage.Rocks;

// The functions that the values family needs: it is created on demand, and keeps its values in blob files.
internal static unsafe partial class LibRocksDb
{
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial nint rocksdb_list_column_families(nint options, string directory, out nuint count, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_list_column_families_destroy(nint names, nuint count);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial nint rocksdb_create_column_family(nint database, nint options, string name, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_options_set_blob_cache(nint options, nint cache);

    [LibraryImport(Library)]
    internal static partial void rocksdb_readoptions_set_allow_unprepared_value(nint options, byte value);

    [LibraryImport(Library)]
    internal static partial void rocksdb_writebatch_putv_cf(
        nint batch, nint family, int keyCount, byte** keys, nuint* keyLengths, int valueCount, byte** values, nuint* valueLengths);

    [LibraryImport(Library)]
    internal static partial void rocksdb_compactoptions_set_blob_garbage_collection_policy(nint options, int policy);

    [LibraryImport(Library)]
    internal static partial void rocksdb_compactoptions_set_blob_garbage_collection_age_cutoff(nint options, double share);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_livefiles_storage_info_options_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_livefiles_storage_info_options_set_wal_size_for_flush(nint options, ulong bytes);

    [LibraryImport(Library)]
    internal static partial void rocksdb_livefiles_storage_info_options_destroy(nint options);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_get_livefiles_storage_info(nint database, nint options, out nint error);

    [LibraryImport(Library)]
    internal static partial nuint rocksdb_livefiles_storage_info_count(nint files);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_livefiles_storage_info_relative_filename(nint files, nuint index);

    [LibraryImport(Library)]
    internal static partial ulong rocksdb_livefiles_storage_info_size(nint files, nuint index);

    [LibraryImport(Library)]
    internal static partial void rocksdb_livefiles_storage_info_destroy(nint files);
}
