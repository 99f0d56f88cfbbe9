using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Storage;
using Regatta.Storage.Stores;
using Regatta.Tables.Site;

namespace Regatta.Tables.Hosting;

/// <summary>Options for all Raft groups of a node: log, storage, site, disk space limits and maintenance intervals.</summary>
public sealed record GroupHostOptions
{
    public RaftLogOptions Log { get; init; } = new();

    public GroupOptions Groups { get; init; } = new();

    public StorageOptions Storage { get; init; } = StorageOptions.Default;

    public ChangelogLimits Changelog { get; init; } = ChangelogLimits.Unlimited;

    /// <summary>How this node connects to the other nodes of its site. Null for a single-node site.</summary>
    public SiteOptions? Site { get; init; }

    /// <summary>
    /// Durably records that these groups must catch up with the upstream before they are served again. Called before the only node of a
    /// follower site gives up a damaged Raft log. If null, the node keeps that log.
    /// </summary>
    public Action<long[]>? RecordUpstreamCatchUpNeeded { get; init; }

    /// <summary>The rate limit for sending snapshots, both within this site and to follower sites. 0 means no limit.</summary>
    public long SnapshotBytesPerSecond { get; init; }

    /// <summary>The directory to which each group writes its <see cref="RaftEventTrace"/>, or null to turn tracing off.</summary>
    public string? RaftTraceDirectory { get; init; }

    /// <summary>Receives status messages that say what the node is waiting for during startup.</summary>
    public StartupStatus Progress { get; init; } = new();

    /// <summary>The minimum free space on the data directory's disk. Below it, only deletes are accepted. 0 turns the check off.</summary>
    public long LowWaterBytes { get; init; } = 256L << 20;

    /// <summary>
    /// How often free disk space is measured while tables are being written. Keep this short enough that a node cannot use up
    /// <see cref="LowWaterBytes"/> between two measurements. A node writes up to about 100 MB/s, or several times that with compaction.
    /// </summary>
    public TimeSpan DiskCheckInterval { get; init; } = TimeSpan.FromMilliseconds(250);

    /// <summary>How often the limit on unflushed writes (<see cref="StorageOptions.WriteBufferBytes"/>) is checked.</summary>
    public TimeSpan MemtableCheckInterval { get; init; } = TimeSpan.FromMilliseconds(250);

    /// <summary>How often a group with recent writes is checked for failures, and flushed or compacted if needed.</summary>
    public TimeSpan MaintenanceInterval { get; init; } = TimeSpan.FromSeconds(1);
}
