using System.Runtime.InteropServices;

namespace Regatta.Storage.Rocks;

internal static partial class LibRocksDb
{
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial nint rocksdb_open_for_read_only_column_families(
        nint options, string directory, int count, string[] names, nint[] familyOptions, [Out] nint[] families, byte errorIfWalExists,
        out nint error);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial nint rocksdb_open(nint options, string directory, out nint error);

    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial void rocksdb_ingest_external_file(nint database, string[] files, nuint count, nint options, out nint error);

    [LibraryImport(Library)]
    internal static partial nint rocksdb_ingestexternalfileoptions_create();

    [LibraryImport(Library)]
    internal static partial void rocksdb_ingestexternalfileoptions_set_allow_db_generated_files(nint options, byte value);

    [LibraryImport(Library)]
    internal static partial void rocksdb_ingestexternalfileoptions_set_link_files(nint options, byte value);

    [LibraryImport(Library)]
    internal static partial void rocksdb_ingestexternalfileoptions_set_snapshot_consistency(nint options, byte value);

    [LibraryImport(Library)]
    internal static partial void rocksdb_ingestexternalfileoptions_set_verify_checksums_before_ingest(nint options, byte value);

    [LibraryImport(Library)]
    internal static partial void rocksdb_ingestexternalfileoptions_destroy(nint options);

    [LibraryImport(Library)]
    internal static partial void rocksdb_disable_file_deletions(nint database, out nint error);

    [LibraryImport(Library)]
    internal static partial void rocksdb_enable_file_deletions(nint database, out nint error);
}
