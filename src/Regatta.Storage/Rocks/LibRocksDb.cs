using System.Runtime.InteropServices;
using Regatta.Platform;

namespace Regatta.Storage.Rocks;

/// <summary>
/// P/Invoke declarations for the part of RocksDB's C API that we use. An <c>error</c> is 0 or a pointer to a message (see
/// <see cref="RocksError.TakeMessage"/>). We avoid the RocksDB package's own binding because it generates code for the whole API at every
/// start (docs/design/dependencies.md#rocksdb).
/// </summary>
internal static unsafe partial class LibRocksDb
{
    private const string Library = "rocksdb";
    private const string MuslLibrary = "rocksdb-musl";

    // The RocksDB package ships its glibc and musl libraries in the same directory, so select the musl one by name.
    static LibRocksDb() => NativeLibrary.SetDllImportResolver(typeof(LibRocksDb).Assembly, static (name, assembly, paths) =>
        name == Library && ThisProcess.UsesMusl ? NativeLibrary.Load(MuslLibrary, assembly, paths) : 0);

    internal static bool Exports(string function)
    {
        nint library = NativeLibrary.Load(ThisProcess.UsesMusl ? MuslLibrary : Library, typeof(LibRocksDb).Assembly, searchPath: null);
        return NativeLibrary.TryGetExport(library, function, out _);
    }

    [LibraryImport(Library)]
    internal static partial void rocksdb_free(nint memory);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial nint rocksdb_open_column_families(
        nint options, string directory, int count, string[] names, nint[] familyOptions, [Out] nint[] families, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_column_family_handle_destroy(nint family);

    [LibraryImport(Library)]
    internal static partial void rocksdb_close(nint database);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial void rocksdb_repair_db(nint options, string directory, out nint error);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial void rocksdb_set_db_options(nint database, int count, string[] names, string[] values, out nint error);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int rocksdb_property_int_cf(nint database, nint family, string name, out ulong value);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial nint rocksdb_property_value_cf(nint database, nint family, string name);

    [LibraryImport(Library)]
    internal static partial void rocksdb_verify_checksum(nint database, out nint error);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_get_pinned_cf(
        nint database, nint options, nint family, byte* key, nuint keyLength, out nint error);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_pinnableslice_value(nint slice, out nuint length);

    [LibraryImport(Library)]
    internal static partial void rocksdb_pinnableslice_destroy(nint slice);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_create_snapshot(nint database);

    [LibraryImport(Library)]
    internal static partial void rocksdb_release_snapshot(nint database, nint snapshot);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_create_iterator_cf(nint database, nint options, nint family);

    [LibraryImport(Library)]
    internal static partial void rocksdb_iter_seek(nint iterator, byte* key, nuint keyLength);

    [LibraryImport(Library)]
    internal static partial void rocksdb_iter_seek_to_last(nint iterator);

    [LibraryImport(Library)]
    internal static partial void rocksdb_iter_next(nint iterator);

    [LibraryImport(Library)]
    internal static partial void rocksdb_iter_prev(nint iterator);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_perfcontext_create();

    [LibraryImport(Library)]
    [SuppressGCTransition]
    internal static partial ulong rocksdb_perfcontext_metric(nint context, int metric);

    [LibraryImport(Library)]
    internal static partial void rocksdb_perfcontext_destroy(nint context);

    [LibraryImport(Library)]
    [SuppressGCTransition]
    internal static partial byte rocksdb_iter_valid(nint iterator);

    [LibraryImport(Library)]
    [SuppressGCTransition]
    internal static partial nint rocksdb_iter_key(nint iterator, out nuint length);

    [LibraryImport(Library)]
    [SuppressGCTransition]
    internal static partial nint rocksdb_iter_value(nint iterator, out nuint length);

    [LibraryImport(Library)]
    internal static partial void rocksdb_iter_get_error(nint iterator, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_iter_destroy(nint iterator);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_writebatch_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_writebatch_put_cf(
        nint batch, nint family, byte* key, nuint keyLength, byte* value, nuint valueLength);

    [LibraryImport(Library)]
    internal static partial void rocksdb_writebatch_delete_cf(nint batch, nint family, byte* key, nuint keyLength);

    [LibraryImport(Library)]
    internal static partial void rocksdb_writebatch_delete_range_cf(
        nint batch, nint family, byte* start, nuint startLength, byte* end, nuint endLength);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_writebatch_data(nint batch, out nuint length);

    [LibraryImport(Library)]
    internal static partial void rocksdb_writebatch_clear(nint batch);

    [LibraryImport(Library)]
    internal static partial void rocksdb_writebatch_destroy(nint batch);

    [LibraryImport(Library)]
    internal static partial void rocksdb_write(nint database, nint options, nint batch, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_flush_cfs(nint database, nint options, nint[] families, int count, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_compact_range_cf(
        nint database, nint family, byte* start, nuint startLength, byte* end, nuint endLength);

    [LibraryImport(Library)]
    internal static partial void rocksdb_compact_range_cf_opt(
        nint database, nint family, nint options, byte* start, nuint startLength, byte* end, nuint endLength);

    [LibraryImport(Library)]
    internal static partial void rocksdb_disable_manual_compaction(nint database);

    [LibraryImport(Library)]
    internal static partial void rocksdb_abort_all_compactions(nint database);

    [LibraryImport(Library)]
    internal static partial void rocksdb_resume_all_compactions(nint database);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial void rocksdb_set_options_cf(
        nint database, nint family, int count, string[] names, string[] values, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_enable_manual_compaction(nint database);

    [LibraryImport(Library)]
    internal static partial ulong rocksdb_get_latest_sequence_number(nint database);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int rocksdb_property_int(nint database, string name, out ulong value);

    [LibraryImport(Library)]
    internal static partial void rocksdb_suggest_compact_range_cf(
        nint database, nint family, byte* start, nuint startLength, byte* end, nuint endLength, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_delete_file_in_range_cf(
        nint database, nint family, byte* start, nuint startLength, byte* end, nuint endLength, out nint error);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial void rocksdb_compact_files_cf(
        nint database, nint family, nint options, string[] names, nuint count, int level, int path, nint outputs, nint outputCount,
        nint job, out nint error);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_checkpoint_object_create(nint database, out nint error);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial void rocksdb_checkpoint_create(nint checkpoint, string directory, ulong logBytesForFlush, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_checkpoint_object_destroy(nint checkpoint);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_livefiles(nint database);

    [LibraryImport(Library)]
    internal static partial int rocksdb_livefiles_count(nint files);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_livefiles_column_family_name(nint files, int index);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_livefiles_name(nint files, int index);

    [LibraryImport(Library)]
    internal static partial int rocksdb_livefiles_level(nint files, int index);

    [LibraryImport(Library)]
    internal static partial nuint rocksdb_livefiles_size(nint files, int index);

    [LibraryImport(Library)]
    internal static partial void rocksdb_livefiles_destroy(nint files);
}
