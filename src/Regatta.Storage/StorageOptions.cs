namespace Regatta.Storage;

/// <summary>
/// RocksDB and changelog options that all tables of a node share. The defaults suit a small machine: with them the caches and buffers of
/// all tables together need about 100 MiB, however many tables there are.
/// </summary>
public sealed record StorageOptions
{
    private const long MiB = 1 << 20;

    public static StorageOptions Default { get; } = new();

    /// <summary>The size of the cache of uncompressed blocks, including index and filter blocks. 1 MiB to 1 TiB.</summary>
    public long BlockCacheBytes { get; init; } = 32 * MiB;

    /// <summary>
    /// The total size of all tables' memtables at which the node flushes the largest and oldest ones. At twice this size, RocksDB itself
    /// flushes any table that is written to. 1 MiB to 1 TiB.
    /// </summary>
    public long WriteBufferBytes { get; init; } = 64 * MiB;

    /// <summary>
    /// The memtable size at which RocksDB flushes a table. Larger values slow down puts, because each put looks up its key in the memtable.
    /// 64 KiB to 4 GiB.
    /// </summary>
    public long TableWriteBufferBytes { get; init; } = 8 * MiB;

    /// <summary>The size of a data block in an SST file. A point read that misses the cache reads a whole block. 1 KiB to 1 MiB.</summary>
    public int BlockBytes { get; init; } = 8 << 10;

    /// <summary>Bits per key of the Bloom filters, which avoid disk reads for absent keys. 10 gives 1 % false positives. 1 to 30.</summary>
    public int FilterBitsPerKey { get; init; } = 10;

    /// <summary>The number of compaction threads, shared by all tables and nodes in this process. 1 to 64.</summary>
    public int CompactionThreads { get; init; } = 2;

    /// <summary>The number of flush threads, shared by all tables and nodes in this process. 1 to 64.</summary>
    public int FlushThreads { get; init; } = 1;

    /// <summary>
    /// The node's file descriptor limit. It determines how many tables the node can open, and how many files each can keep open.
    /// </summary>
    public OpenFileLimit OpenFiles { get; init; } = OpenFileLimit.ForCurrentProcess();

    /// <summary>
    /// How many bytes of changelog are written between two entries of its sparse index. Compaction by size or age works in steps of this
    /// size. 1 KiB to 1 GiB.
    /// </summary>
    public long ChangelogMarkBytes { get; init; } = MiB;

    /// <summary>
    /// The length from which a value is stored once, apart from its key. The second lookup costs a shorter value more than it saves. 1 byte
    /// to 1 GiB.
    /// </summary>
    public int MinSeparateValueBytes { get; init; } = 16 << 10;

    /// <exception cref="ArgumentOutOfRangeException">A value is out of its range.</exception>
    internal void Validate()
    {
        CheckRange(BlockCacheBytes, MiB, MiB << 20, nameof(BlockCacheBytes));
        CheckRange(WriteBufferBytes, MiB, MiB << 20, nameof(WriteBufferBytes));
        CheckRange(TableWriteBufferBytes, 64 << 10, 4L << 30, nameof(TableWriteBufferBytes));
        CheckRange(BlockBytes, 1 << 10, 1 << 20, nameof(BlockBytes));
        CheckRange(FilterBitsPerKey, 1, 30, nameof(FilterBitsPerKey));
        CheckRange(CompactionThreads, 1, 64, nameof(CompactionThreads));
        CheckRange(FlushThreads, 1, 64, nameof(FlushThreads));
        CheckRange(ChangelogMarkBytes, 1 << 10, 1 << 30, nameof(ChangelogMarkBytes));
        CheckRange(MinSeparateValueBytes, 1, 1 << 30, nameof(MinSeparateValueBytes));
    }

    private static void CheckRange(long value, long min, long max, string name)
    {
        if (value < min || value > max) throw new ArgumentOutOfRangeException(name, value, $"must be between {min} and {max}");
    }
}
