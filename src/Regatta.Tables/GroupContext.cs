using Microsoft.Extensions.Logging;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Tables.Disks;

namespace Regatta.Tables;

internal sealed record GroupContext(
    long NodeId,
    SiteMembers Members,
    RaftLogStore Log,
    string ScratchPath,
    FailStop FailStop,
    DiskSpaceMonitor Disk,
    GroupOptions Options,
    ILoggerFactory Loggers,
    TimeProvider Time)
{
    public SiteDiskTracker Disks { get; } = new(Members, Disk, Time);

    public LogAdmission Admission { get; } = new(Time);

    public INodeConsensus Consensus { get; } = Options.Engine.Start(
        new EngineContext(NodeId, Members, Log, ScratchPath, FailStop, Options, Loggers, Time));

    /// <summary>Held during a flush that replication asks for. Each blocks a thread, and all tables can be fenced at once.</summary>
    public SemaphoreSlim ReplicationFlushLock { get; } = new(1);

    /// <summary>Returns the id of this site, once the node belongs to one.</summary>
    public Func<Guid> GetSiteId { get; init; } = static () => Guid.Empty;

    /// <summary>
    /// Called when a group needs a snapshot, because the log entries that it needs are gone. May be called repeatedly from any thread; must
    /// be cheap.
    /// </summary>
    public Action<SnapshotCatchUpRequest> RequestSnapshot { get; init; } = static _ => { };

    /// <summary>Called with a group's id when this node's copy is found to match the Raft leader's history.</summary>
    public Action<long> OnHistoryVerified { get; init; } = static _ => { };

    /// <summary>Called with a group's id after a commit or a membership change. May run on any thread and must be cheap.</summary>
    public Action<long> OnCommitOrMemberChange { get; init; } = static _ => { };

    /// <summary>Given a table's unflushed bytes, returns a task that completes when the node's memtables have room for more.</summary>
    public Func<long, Task> WaitForMemtableRoom { get; init; } = static _ => Task.CompletedTask;

    /// <summary>Called with a group's id after its leader has changed. May run on any thread and must be cheap.</summary>
    public Action<long> OnLeaderChanged { get; init; } = static _ => { };
}

/// <param name="LeaderNodeId">The leader to fetch from, or 0 to use any node that has the snapshot.</param>
internal readonly record struct SnapshotCatchUpRequest(long GroupId, long LeaderNodeId, long MinIndex)
{
    /// <summary>
    /// Whether this node's copy of the table has diverged from the Raft leader's. If so, the snapshot replaces the copy even if the copy
    /// has a higher log index, and a snapshot below <c>MinIndex</c> is accepted if no newer one arrives in time.
    /// </summary>
    public bool HasDiverged { get; init; }
}
