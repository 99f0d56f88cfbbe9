using Regatta.Raft.DotNext;
using Regatta.RaftLog.Engines;

namespace Regatta.Node.Options;

public static partial class OptionCatalog
{
    private const long KiB = 1 << 10;
    private const long MiB = 1 << 20;
    private const long GiB = 1 << 30;
    private const long TiB = 1L << 40;

    private static OptionDefinition[] DefineRaftGroups() =>
    [
        RangedOption("raft.entry-bytes", OptionKinds.Bytes, o => o.Groups.MaxEntryBytes, (o, v) =>
            o with { Groups = o.Groups with { MaxEntryBytes = (int)v } },
            KiB, 64 * MiB, "Maximum total size of the writes in one log entry. A larger write gets an entry of its own."),
        RangedOption("raft.entry-commands", OptionKinds.Number, o => o.Groups.MaxEntryCommands, (o, v) =>
            o with { Groups = o.Groups with { MaxEntryCommands = (int)v } },
            1, 1_000_000, "Maximum number of writes in one log entry.", "writes"),
        RangedOption("raft.max-waiting", OptionKinds.Number, o => o.Groups.MaxPendingWrites, (o, v) =>
            o with { Groups = o.Groups with { MaxPendingWrites = (int)v } },
            1, 10_000_000, "Maximum number of queued writes per table. Additional writes fail with RESOURCE_EXHAUSTED.", "writes"),
        RangedOption("raft.max-waiting-bytes", OptionKinds.Bytes, o => o.Groups.MaxPendingBytes, (o, v) =>
            o with { Groups = o.Groups with { MaxPendingBytes = v } },
            MiB, TiB, "Maximum total size of queued writes per table. Additional writes fail with RESOURCE_EXHAUSTED."),
        RangedOption(
            "raft.apply-bytes", OptionKinds.Bytes, o => o.Groups.MaxApplyBatchBytes,
            (o, v) => o with { Groups = o.Groups with { MaxApplyBatchBytes = v } },
            KiB, GiB, "Maximum total size of the committed log entries applied to a table in one batch."),
        Option("raft.engine", OptionKinds.Text, static o => o.Groups.Engine == ConsensusEngine.Raft ? "raft" : "dotnext",
            (o, v) => o with { Groups = o.Groups with { Engine = v == "raft" ? ConsensusEngine.Raft : DotNextEngine.Instance } },
            "Consensus engine that replicates tables within a site: raft (Regatta's own) or dotnext (DotNext.Net.Cluster). The dotnext "
                + "engine is experimental: it cannot add or remove nodes, and a full disk stops the node. Do not use it in production. "
                + "Use the same engine on every node.",
            static value => value is "raft" or "dotnext" ? null : $"must be raft or dotnext, not \"{value}\""),
        RangedOption("raft.election-timeout", OptionKinds.Duration, o => o.Groups.ElectionTimeout, (o, v) =>
            o with { Groups = WithElectionTimeout(o.Groups, v) },
            TimeSpan.FromMilliseconds(100), TimeSpan.FromMinutes(1),
            "Minimum election timeout. The maximum is 1.5 times this value. Use the same value on every node."),
        RangedOption("raft.heartbeat-interval", OptionKinds.Duration,
            o => o.Groups.HeartbeatInterval, (o, v) => o with { Groups = o.Groups with { HeartbeatInterval = v } },
            TimeSpan.FromMilliseconds(10), TimeSpan.FromSeconds(30),
            "Interval between heartbeats. Must be less than half of raft.election-timeout."),
        RangedOption("raft.barrier-timeout", OptionKinds.Duration, o => o.Groups.ReadBarrierTimeout, (o, v) =>
            o with { Groups = o.Groups with { ReadBarrierTimeout = v } },
            Millisecond, TimeSpan.FromHours(1), "Timeout for confirming leadership during a linearizable read."),
        RangedOption("raft.stall-timeout", OptionKinds.Duration, o => o.Groups.ReplicationStallTimeout, (o, v) =>
            o with { Groups = o.Groups with { ReplicationStallTimeout = v } },
            Millisecond, TimeSpan.FromHours(1),
            "With the experimental DotNext engine: how long a leader waits for a commit before reporting its Raft group as broken."),
        RangedOption(
            "raft.flush-bytes", OptionKinds.Bytes, o => o.Groups.FlushThresholdBytes,
            (o, v) => o with { Groups = o.Groups with { FlushThresholdBytes = v } }, KiB, TiB,
            "Flush a table once it has this many bytes of unflushed log. Limits the size of the log and how much is replayed after a "
                + "crash."),
        RangedOption("raft.flush-interval", OptionKinds.Duration, o => o.Groups.MaxUnflushedAge, (o, v) =>
            o with { Groups = o.Groups with { MaxUnflushedAge = v } },
            Millisecond, TimeSpan.FromDays(1),
            "Flush a table after this long, even if it has had few writes, so that its log can be compacted."),
        RangedOption("raft.retained-log-bytes", OptionKinds.Bytes, o => o.Groups.RetainedLogBytes, (o, v) =>
            o with { Groups = o.Groups with { RetainedLogBytes = v } },
            0, TiB,
            "Amount of log to retain after flushing it to the table, so that a returning node can catch up without a snapshot. Ignored on "
                + "single-node sites."),
    ];

    // Sets the election timeout range to between 1 and 1.5 times the given value. Nodes pick random timeouts in that range, so they rarely
    // become candidates at the same time.
    private static GroupOptions WithElectionTimeout(GroupOptions groups, TimeSpan minTimeout) =>
        groups with { ElectionTimeout = minTimeout, MaxElectionTimeout = minTimeout * 1.5 };

    private static OptionDefinition[] DefineRaftLog() =>
    [
        RangedOption("log.write-buffer-bytes", OptionKinds.Bytes, o => o.Log.WriteBufferBytes, (o, v) =>
            o with { Log = o.Log with { WriteBufferBytes = v } },
            MiB, 4 * GiB, "Size of each write buffer for the Raft log, which is shared by all tables."),
        RangedOption("log.write-buffers", OptionKinds.Number, o => o.Log.MaxWriteBuffers, (o, v) =>
            o with { Log = o.Log with { MaxWriteBuffers = (int)v } },
            2, 64, "Maximum number of write buffers for the Raft log, including those being flushed.", "buffers"),
        RangedOption("log.max-wal-bytes", OptionKinds.Bytes, o => o.Log.MaxTotalWalBytes, (o, v) =>
            o with { Log = o.Log with { MaxTotalWalBytes = v } },
            MiB, TiB, "Maximum write-ahead log size for the Raft log database. Limits its recovery time after a crash."),
        RangedOption("log.block-cache-bytes", OptionKinds.Bytes, o => o.Log.BlockCacheBytes, (o, v) =>
            o with { Log = o.Log with { BlockCacheBytes = v } },
            MiB, TiB, "Size of the block cache for the Raft log."),
        RangedOption("log.max-pending-bytes", OptionKinds.Bytes, o => o.Log.MaxPendingBytes, (o, v) =>
            o with { Log = o.Log with { MaxPendingBytes = v } },
            MiB, TiB, "Maximum total size of log entries waiting to be synced, across all tables."),
        RangedOption("log.tail-cache-bytes", OptionKinds.Bytes, o => o.Log.TailCacheBytes, (o, v) =>
            o with { Log = o.Log with { TailCacheBytes = v } },
            0, TiB, "Amount of each table's most recent log to keep in memory until it is applied."),
    ];

    private static OptionDefinition[] DefineStorage() =>
    [
        RangedOption("storage.block-cache-size", OptionKinds.Bytes, o => o.Storage.BlockCacheBytes, (o, v) =>
            o with { Storage = o.Storage with { BlockCacheBytes = v } },
            MiB, TiB,
            "Maximum size of the block cache shared by all tables. The default is for a container of 1 GiB, and scales with the memory."),
        RangedOption("storage.write-buffer-bytes", OptionKinds.Bytes, o => o.Storage.WriteBufferBytes, (o, v) =>
            o with { Storage = o.Storage with { WriteBufferBytes = v } },
            MiB, TiB,
            "Memory limit for unflushed writes across all tables. When it is exceeded, the tables with the most unflushed data are "
                + "flushed."),
        RangedOption("storage.table-write-buffer-bytes", OptionKinds.Bytes,
            o => o.Storage.TableWriteBufferBytes, (o, v) => o with { Storage = o.Storage with { TableWriteBufferBytes = v } },
            64 * KiB, 4 * GiB, "Memory limit for unflushed writes per table. A table is flushed when it exceeds the limit."),
        RangedOption("storage.block-bytes", OptionKinds.Bytes, o => o.Storage.BlockBytes, (o, v) =>
            o with { Storage = o.Storage with { BlockBytes = (int)v } },
            KiB, MiB, "Block size for table files. An uncached read loads at least this much."),
        RangedOption("storage.filter-bits-per-key", OptionKinds.Number,
            o => o.Storage.FilterBitsPerKey, (o, v) => o with { Storage = o.Storage with { FilterBitsPerKey = (int)v } },
            1, 30, "Size of the Bloom filters, which avoid disk reads for missing keys.", "bits"),
        RangedOption("storage.compaction-threads", OptionKinds.Number,
            o => o.Storage.CompactionThreads, (o, v) => o with { Storage = o.Storage with { CompactionThreads = (int)v } },
            1, 64, "Number of compaction threads, shared by all tables.", "threads"),
        RangedOption("storage.flush-threads", OptionKinds.Number, o => o.Storage.FlushThreads, (o, v) =>
            o with { Storage = o.Storage with { FlushThreads = (int)v } },
            1, 64, "Number of flush threads, shared by all tables.", "threads"),
        RangedOption("disk.low-water-bytes", OptionKinds.Bytes, o => o.DiskLowWaterBytes, (o, v) => o with { DiskLowWaterBytes = v },
            0, 1L << 50,
            "Free space threshold for data-dir. A node below the threshold hands leadership of its tables to nodes with more space. Unless "
                + "a majority of nodes are above it, the site accepts only deletes. Below a quarter of the threshold, deletes are rejected "
                + "too. Set to 0 to disable the check."),
    ];
}
