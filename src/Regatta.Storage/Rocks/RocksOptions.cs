using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

internal static class RocksOptions
{
    /// <param name="settings">The settings, each in the form <c>name=value</c>.</param>
    /// <returns>A handle to the native options, which the caller must destroy.</returns>
    /// <exception cref="ArgumentException">RocksDB does not know a name or a value.</exception>
    internal static nint Create(nint blockCache, ReadOnlySpan<string> settings)
    {
        (nint baseOptions, nint tableOptions) = (rocksdb_options_create(), rocksdb_block_based_options_create());
        rocksdb_block_based_options_set_block_cache(tableOptions, blockCache);
        rocksdb_options_set_block_based_table_factory(baseOptions, tableOptions);
        rocksdb_block_based_options_destroy(tableOptions);
        nint options = rocksdb_options_create();
        rocksdb_get_options_from_string(baseOptions, string.Join(';', settings), options, out nint error);
        rocksdb_options_destroy(baseOptions);
        if (error == 0) return options;
        rocksdb_options_destroy(options);
        throw new ArgumentException(RocksError.TakeMessage(error), nameof(settings));
    }
}
