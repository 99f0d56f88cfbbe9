using System.Runtime.InteropServices;
using Regatta.Platform;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Owns the native RocksDB objects that all tables of a <see cref="StorageEnvironment"/> share: block cache, write buffer manager and
/// thread pools. RocksDB counts references itself: open databases keep what they use after these handles are released.
/// </summary>
internal sealed class SharedResources : SafeHandle
{
    private const int WriteBufferHardLimitFactor = 2;

    internal SharedResources(StorageOptions options) : base(0, ownsHandle: true)
    {
        OpenFiles = new OpenFileBudget(options.OpenFiles);
        MallocTuning.Configure();
        SetHandle(rocksdb_cache_create_hyper_clock((nuint)options.BlockCacheBytes, 0));
        // The write buffer manager mainly measures memtable usage. Its limit is only a last resort: above it, RocksDB flushes whichever
        // table is written next. It never stalls writers.
        WriteBufferManager = rocksdb_write_buffer_manager_create((nuint)(WriteBufferHardLimitFactor * options.WriteBufferBytes), 0);
        Env = rocksdb_create_default_env();
        rocksdb_env_set_background_threads(Env, options.CompactionThreads);
        rocksdb_env_set_high_priority_background_threads(Env, options.FlushThreads);
    }

    public override bool IsInvalid => handle == 0;

    internal nint BlockCache => handle;

    internal nint WriteBufferManager { get; }

    internal nint Env { get; }

    internal OpenFileBudget OpenFiles { get; }

    internal long BlockCacheUsage => (long)rocksdb_cache_get_usage(BlockCache);

    internal long WriteBufferUsage => (long)rocksdb_write_buffer_manager_memory_usage(WriteBufferManager);

    protected override bool ReleaseHandle()
    {
        rocksdb_write_buffer_manager_destroy(WriteBufferManager);
        rocksdb_cache_destroy(handle);
        rocksdb_env_destroy(Env);
        return true;
    }
}
