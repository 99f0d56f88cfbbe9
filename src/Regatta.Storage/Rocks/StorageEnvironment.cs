using Regatta.Core;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Holds the resources that all tables of a node share: the block cache, the write buffer limit, the background threads and the clock.
/// Dispose it after closing the tables. If a table is still open, the resources that it uses stay alive. Thread-safe.
/// </summary>
public sealed class StorageEnvironment : IDisposable
{
    private readonly SharedResources _shared;

    /// <exception cref="ArgumentOutOfRangeException">An option is out of its range.</exception>
    public StorageEnvironment(StorageOptions options, TimeProvider clock)
    {
        ArgumentNullException.ThrowIfNull(options);
        ArgumentNullException.ThrowIfNull(clock);
        options.Validate();
        Options = options;
        Clock = clock;
        PointReads = new PointReadCache(options.BlockCacheBytes);
        _shared = new SharedResources(options);
    }

    public StorageOptions Options { get; }

    /// <summary>The clock that timestamps revisions, so that the changelog can be compacted by age.</summary>
    public TimeProvider Clock { get; }

    /// <summary>Returns the storage version in which tables write their next batch. It must never decrease.</summary>
    public Func<int> GetWriteVersion { get; init; } = static () => StorageVersion.Current;

    /// <summary>Bytes in the block cache.</summary>
    public long BlockCacheUsage => WithResources(static shared => shared.BlockCacheUsage);

    /// <summary>The bytes used by write buffers, including those that are being flushed.</summary>
    public long WriteBufferUsage => WithResources(static shared => shared.WriteBufferUsage);

    /// <summary>Whether RocksDB can abort the compactions that it starts by itself. Its library for Windows lacks that function.</summary>
    internal bool CanAbortCompactions { get; init; } = LibRocksDb.Exports(nameof(LibRocksDb.rocksdb_abort_all_compactions));

    /// <summary>Whether this node may call <see cref="Stores.TableStore.MarkHistoryOmitted"/>.</summary>
    public bool CanOmitHistory => GetWriteVersion() >= StorageVersion.OmittedHistory;

    /// <inheritdoc cref="ITableBatch.MinSeparateValueBytes"/>
    internal int? MinSeparateValueBytes => GetWriteVersion() >= StorageVersion.SeparateValues ? Options.MinSeparateValueBytes : null;

    internal PointReadCache PointReads { get; }

    internal KeyCountCache KeyCounts { get; } = new();

    public void Dispose() => _shared.Dispose();

    /// <summary>
    /// Calls <paramref name="body"/> with the shared RocksDB resources. They stay valid until it returns, even if this object is disposed
    /// in the meantime.
    /// </summary>
    internal T WithResources<T>(Func<SharedResources, T> body)
    {
        bool hasReference = false;
        try
        {
            _shared.DangerousAddRef(ref hasReference);
            return body(_shared);
        }
        finally
        {
            if (hasReference) _shared.DangerousRelease();
        }
    }
}
