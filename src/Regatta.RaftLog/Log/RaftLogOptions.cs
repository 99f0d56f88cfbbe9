namespace Regatta.RaftLog.Log;

/// <summary>Options of the RocksDB database that holds a node's Raft logs. The defaults suit production nodes.</summary>
public sealed record RaftLogOptions
{
    /// <summary>
    /// Bytes of one write buffer; up to <see cref="WriteBuffers"/> of them exist while flushes are behind. Allocated as it fills.
    /// In a site of three nodes, 64 MiB was no faster than the default, and used 15 to 30 MB more memory a node (decision 0006).
    /// </summary>
    public long WriteBufferBytes { get; init; } = 16L << 20;

    /// <summary>The maximum number of write buffers, including full ones that are waiting to be flushed. At least 2.</summary>
    public int WriteBuffers { get; init; } = 4;

    /// <summary>Bytes of write-ahead log before RocksDB flushes by itself: bounds the time to open after a crash.</summary>
    public long MaxTotalWalBytes { get; init; } = 512L << 20;

    /// <summary>Bytes of block cache; entries that a peer or the applier needs are nearly always in memory already.</summary>
    public long BlockCacheBytes { get; init; } = 8L << 20;

    /// <summary>Files that RocksDB keeps open. 20 or more.</summary>
    public int OpenFiles { get; init; } = 256;

    /// <summary>Maximum bytes of entries that wait for a sync, over all groups. Further proposals wait in their group's batcher.</summary>
    public long MaxPendingBytes { get; init; } = 64L << 20;

    /// <summary>Bytes of the newest entries of one group that are kept in memory for the applier and for peers.</summary>
    public long TailCacheBytes { get; init; } = 4L << 20;
}
