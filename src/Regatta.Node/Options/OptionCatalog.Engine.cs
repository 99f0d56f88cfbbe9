using Regatta.Raft.DotNext;
using Regatta.RaftLog.Engines;

namespace Regatta.Node.Options;

public static partial class OptionCatalog
{
    private const long KiB = 1 << 10;
    private const long MiB = 1 << 20;
    private const long GiB = 1 << 30;
    private const long TiB = 1L << 40;

    private static OptionDefinition[] Groups() =>
    [
        Ranged("raft.entry-bytes", OptionKinds.Bytes, o => o.Groups.EntryBytes, (o, v) =>
            o with { Groups = o.Groups with { EntryBytes = (int)v } },
            KiB, 64 * MiB, "Maximum total size of the writes in one log entry. A larger write gets an entry of its own."),
        Ranged("raft.entry-commands", OptionKinds.Number, o => o.Groups.EntryCommands, (o, v) =>
            o with { Groups = o.Groups with { EntryCommands = (int)v } },
            1, 1_000_000, "Maximum number of writes in one log entry.", "writes"),
        Ranged("raft.max-waiting", OptionKinds.Number, o => o.Groups.MaxWaiting, (o, v) =>
            o with { Groups = o.Groups with { MaxWaiting = (int)v } },
            1, 10_000_000, "Maximum number of queued writes per table. Additional writes fail with RESOURCE_EXHAUSTED.", "writes"),
        Ranged("raft.max-waiting-bytes", OptionKinds.Bytes, o => o.Groups.MaxWaitingBytes, (o, v) =>
            o with { Groups = o.Groups with { MaxWaitingBytes = v } },
            MiB, TiB, "Maximum total size of queued writes per table. Additional writes fail with RESOURCE_EXHAUSTED."),
        Ranged(
            "raft.apply-bytes", OptionKinds.Bytes, o => o.Groups.ApplyBytes, (o, v) => o with { Groups = o.Groups with { ApplyBytes = v } },
            KiB, GiB, "Maximum total size of the committed log entries applied to a table in one batch."),
        Option("raft.engine", OptionKinds.Text, static o => o.Groups.Engine == ConsensusEngine.Raft ? "raft" : "dotnext",
            (o, v) => o with { Groups = o.Groups with { Engine = v == "raft" ? ConsensusEngine.Raft : DotNextEngine.Instance } },
            "Consensus engine that replicates tables within a site: raft (Regatta's own) or dotnext (DotNext.Net.Cluster). Use the same "
                + "engine on every node.",
            static value => value is "raft" or "dotnext" ? null : $"must be raft or dotnext, not \"{value}\""),
        Ranged("raft.election-timeout", OptionKinds.Duration, o => o.Groups.ElectionTimeout, (o, v) =>
            o with { Groups = WithElectionTimeout(o.Groups, v) },
            TimeSpan.FromMilliseconds(100), TimeSpan.FromMinutes(1),
            "Minimum election timeout. The maximum is 1.5 times this value. Use the same value on every node."),
        Ranged("raft.heartbeat-interval", OptionKinds.Duration,
            o => o.Groups.HeartbeatInterval, (o, v) => o with { Groups = o.Groups with { HeartbeatInterval = v } },
            TimeSpan.FromMilliseconds(10), TimeSpan.FromSeconds(30),
            "Interval between heartbeats. Must be less than half of raft.election-timeout."),
        Ranged("raft.barrier-timeout", OptionKinds.Duration, o => o.Groups.BarrierTimeout, (o, v) =>
            o with { Groups = o.Groups with { BarrierTimeout = v } },
            Millisecond, TimeSpan.FromHours(1), "Timeout for confirming leadership during a linearizable read."),
        Ranged("raft.stall-timeout", OptionKinds.Duration, o => o.Groups.StallTimeout, (o, v) =>
            o with { Groups = o.Groups with { StallTimeout = v } },
            Millisecond, TimeSpan.FromHours(1),
            "With the DotNext engine: how long a leader waits for a commit before reporting its Raft group as broken."),
        Ranged(
            "raft.flush-bytes", OptionKinds.Bytes, o => o.Groups.FlushBytes, (o, v) => o with { Groups = o.Groups with { FlushBytes = v } },
            KiB, TiB,
            "Flush a table once it has this many bytes of unflushed log. Limits the size of the log and how much is replayed after a "
                + "crash."),
        Ranged("raft.flush-interval", OptionKinds.Duration, o => o.Groups.FlushInterval, (o, v) =>
            o with { Groups = o.Groups with { FlushInterval = v } },
            Millisecond, TimeSpan.FromDays(1),
            "Flush a table after this long, even if it has had few writes, so that its log can be compacted."),
        Ranged("raft.retained-log-bytes", OptionKinds.Bytes, o => o.Groups.RetainedLogBytes, (o, v) =>
            o with { Groups = o.Groups with { RetainedLogBytes = v } },
            0, TiB,
            "Amount of log to retain after flushing it to the table, so that a returning node can catch up without a snapshot. Ignored on "
                + "single-node sites."),
    ];

    // Sets the election timeout range to between 1 and 1.5 times the given value. Nodes pick random timeouts in that range, so they rarely
    // become candidates at the same time.
    private static GroupOptions WithElectionTimeout(GroupOptions groups, TimeSpan least) =>
        groups with { ElectionTimeout = least, MaxElectionTimeout = least * 1.5 };

    private static OptionDefinition[] Log() =>
    [
        Ranged("log.write-buffer-bytes", OptionKinds.Bytes, o => o.Log.WriteBufferBytes, (o, v) =>
            o with { Log = o.Log with { WriteBufferBytes = v } },
            MiB, 4 * GiB, "Size of each write buffer for the Raft log, which is shared by all tables."),
        Ranged("log.write-buffers", OptionKinds.Number, o => o.Log.WriteBuffers, (o, v) =>
            o with { Log = o.Log with { WriteBuffers = (int)v } },
            2, 64, "Maximum number of write buffers for the Raft log, including those being flushed.", "buffers"),
        Ranged("log.max-wal-bytes", OptionKinds.Bytes, o => o.Log.MaxTotalWalBytes, (o, v) =>
            o with { Log = o.Log with { MaxTotalWalBytes = v } },
            MiB, TiB, "Maximum write-ahead log size for the Raft log database. Limits its recovery time after a crash."),
        Ranged("log.block-cache-bytes", OptionKinds.Bytes, o => o.Log.BlockCacheBytes, (o, v) =>
            o with { Log = o.Log with { BlockCacheBytes = v } },
            MiB, TiB, "Size of the block cache for the Raft log."),
        Ranged("log.max-pending-bytes", OptionKinds.Bytes, o => o.Log.MaxPendingBytes, (o, v) =>
            o with { Log = o.Log with { MaxPendingBytes = v } },
            MiB, TiB, "Maximum total size of log entries waiting to be synced, across all tables."),
        Ranged("log.tail-cache-bytes", OptionKinds.Bytes, o => o.Log.TailCacheBytes, (o, v) =>
            o with { Log = o.Log with { TailCacheBytes = v } },
            0, TiB, "Amount of each table's most recent log to keep in memory until it is applied."),
    ];

    private static OptionDefinition[] Storage() =>
    [
        Ranged("storage.block-cache-size", OptionKinds.Bytes, o => o.Storage.BlockCacheBytes, (o, v) =>
            o with { Storage = o.Storage with { BlockCacheBytes = v } },
            MiB, TiB,
            "Maximum size of the block cache shared by all tables. The default is for a container of 1 GiB, and scales with the memory."),
        Ranged("storage.write-buffer-bytes", OptionKinds.Bytes, o => o.Storage.WriteBufferBytes, (o, v) =>
            o with { Storage = o.Storage with { WriteBufferBytes = v } },
            MiB, TiB,
            "Memory limit for unflushed writes across all tables. When it is exceeded, the tables with the most unflushed data are "
                + "flushed."),
        Ranged("storage.table-write-buffer-bytes", OptionKinds.Bytes,
            o => o.Storage.TableWriteBufferBytes, (o, v) => o with { Storage = o.Storage with { TableWriteBufferBytes = v } },
            64 * KiB, 4 * GiB, "Memory limit for unflushed writes per table. A table is flushed when it exceeds the limit."),
        Ranged("storage.block-bytes", OptionKinds.Bytes, o => o.Storage.BlockBytes, (o, v) =>
            o with { Storage = o.Storage with { BlockBytes = (int)v } },
            KiB, MiB, "Block size for table files. An uncached read loads at least this much."),
        Ranged("storage.filter-bits-per-key", OptionKinds.Number,
            o => o.Storage.FilterBitsPerKey, (o, v) => o with { Storage = o.Storage with { FilterBitsPerKey = (int)v } },
            1, 30, "Size of the Bloom filters, which avoid disk reads for missing keys.", "bits"),
        Ranged("storage.compaction-threads", OptionKinds.Number,
            o => o.Storage.CompactionThreads, (o, v) => o with { Storage = o.Storage with { CompactionThreads = (int)v } },
            1, 64, "Number of compaction threads, shared by all tables.", "threads"),
        Ranged("storage.flush-threads", OptionKinds.Number, o => o.Storage.FlushThreads, (o, v) =>
            o with { Storage = o.Storage with { FlushThreads = (int)v } },
            1, 64, "Number of flush threads, shared by all tables.", "threads"),
        Ranged("disk.low-water-bytes", OptionKinds.Bytes, o => o.DiskLowWaterBytes, (o, v) => o with { DiskLowWaterBytes = v },
            0, 1L << 50,
            "Free space threshold for data-dir. A node below the threshold hands leadership of its tables to nodes with more space. Unless "
                + "a majority of nodes are above it, the site accepts only deletes. Below a quarter of the threshold, deletes are rejected "
                + "too. Set to 0 to disable the check."),
    ];
}
