namespace Regatta.RaftLog.Log;

/// <summary>Options of the RocksDB database that holds a node's Raft logs. The defaults suit production nodes.</summary>
public sealed record RaftLogOptions
{
    /// <summary>
    /// The size of one write buffer (memtable) in bytes. Its memory is allocated as it fills. If flushes lag, up to
    /// <see cref="MaxWriteBuffers"/> buffers exist at once.
    /// </summary>
    /// <remarks>
    /// In a three-node site, 64 MiB was no faster than the default and used 15 to 30 MB more memory per node
    /// (docs/design/storage.md#the-log-and-the-tables).
    /// </remarks>
    public long WriteBufferBytes { get; init; } = 16L << 20;

    /// <summary>The maximum number of write buffers, including full ones that are waiting to be flushed. At least 2.</summary>
    public int MaxWriteBuffers { get; init; } = 4;

    /// <summary>RocksDB flushes when its write-ahead log reaches this many bytes. This limits the recovery time after a crash.</summary>
    public long MaxTotalWalBytes { get; init; } = 512L << 20;

    /// <summary>
    /// The size of the block cache in bytes. It can be small, because the entries to replicate or apply are nearly always in memory
    /// already.
    /// </summary>
    public long BlockCacheBytes { get; init; } = 8L << 20;

    /// <summary>The maximum number of files that RocksDB keeps open. Must be at least 20.</summary>
    public int MaxOpenFiles { get; init; } = 256;

    /// <summary>
    /// The maximum total size of unsynced entries across all groups, in bytes. At this limit, new proposals wait in their group's queue.
    /// </summary>
    public long MaxPendingBytes { get; init; } = 64L << 20;

    /// <summary>
    /// The size of each group's in-memory cache of its newest entries, in bytes. Cached entries can be applied and replicated without
    /// reading the disk.
    /// </summary>
    public long TailCacheBytes { get; init; } = 4L << 20;
}
