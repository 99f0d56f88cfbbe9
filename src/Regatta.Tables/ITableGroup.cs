using Regatta.Core;
using Regatta.RaftLog;

namespace Regatta.Tables;

/// <summary>
/// A table's Raft group on this node: the interface between consensus and the layers above it. Tests replace it by a simulated group. All
/// members may be called from any thread.
/// </summary>
public interface ITableGroup : IAsyncDisposable
{
    /// <summary>The group's id, which is never reused within the site. Group 1 is the catalogue.</summary>
    long GroupId { get; }

    /// <summary>Reads this node's copy of the table, which can be stale but is always a prefix of the table's history.</summary>
    ITableReader Reader { get; }

    /// <summary>
    /// Proposes a command and waits until it is applied on this node. Expected failures are outcomes, not exceptions. If the call is
    /// cancelled after the command was proposed, the outcome is "unknown".
    /// </summary>
    ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken);

    /// <summary>
    /// Prepares a linearizable read: waits until <see cref="Reader"/> shows every write that any node of the site acknowledged before this
    /// call. Concurrent calls share one leadership check.
    /// </summary>
    ValueTask<BarrierOutcome> ReadBarrierAsync(CancellationToken cancellationToken);

    /// <summary>
    /// Like <see cref="ReadBarrierAsync"/> on the leader, but need not wait for committed writes to be applied. Call it only on the leader,
    /// and compare <see cref="Term"/> afterwards.
    /// </summary>
    ValueTask<BarrierOutcome> CheckLeadershipAsync(CancellationToken cancellationToken) => ReadBarrierAsync(cancellationToken);

    /// <summary>
    /// Returns the timestamp at which a quorum last confirmed this node as leader, usually about one heartbeat ago. On return,
    /// <see cref="Reader"/> shows everything committed before that time. Unlike <see cref="ReadBarrierAsync"/>, this sends no messages.
    /// </summary>
    /// <returns>The timestamp, or null if this node is not the leader or cannot confirm its leadership.</returns>
    /// <exception cref="OperationCanceledException">Cancelled before all committed entries were applied here.</exception>
    /// <exception cref="TableClosedException">The group has stopped.</exception>
    ValueTask<long?> GetLastQuorumContactAsync(CancellationToken cancellationToken);

    /// <exception cref="TableClosedException">The group has stopped.</exception>
    ValueTask WaitForRevisionAsync(long revision, CancellationToken cancellationToken);

    /// <summary>
    /// Like <see cref="WaitForRevisionAsync"/>, but waits for <see cref="ITableReader.CompactRevision"/>. A separate wait is needed because
    /// a compaction does not advance the table's revision.
    /// </summary>
    Task WaitForCompactionAsync(long revision, CancellationToken cancellationToken);

    /// <summary>
    /// Waits until a log entry brings the table to <paramref name="revision"/> or beyond, and opens a view of the table as of that entry.
    /// The view is the same on every node. Writes are barely affected: the batch of entries being applied just ends at that entry.
    /// </summary>
    /// <returns>The view, which the caller disposes; or null if this node's table is already past the requested revision.</returns>
    /// <exception cref="OperationCanceledException">The call was cancelled. No view is left open.</exception>
    /// <exception cref="TableClosedException">The group has stopped.</exception>
    ValueTask<ViewWithChainHash?> OpenViewAsync(long revision, CancellationToken cancellationToken);

    /// <summary>
    /// Makes all that is applied survive the loss of this node's Raft log. Does nothing if other nodes have the log too, the disk is too
    /// full, or the group has stopped. A group without files need not implement this.
    /// </summary>
    Task FlushIfSingleNodeAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    /// <summary>Can be called on any node. Writes wait during the transfer.</summary>
    /// <returns>Null if the target node is now the leader; otherwise the reason for the failure.</returns>
    ValueTask<string?> MoveLeaderAsync(long nodeId, CancellationToken cancellationToken);

    /// <summary>Unlike <see cref="Status"/>, it is cheap enough to read for every response header.</summary>
    long Term { get; }

    /// <summary>The leader's node id, or 0 if this node knows of no leader. Cheap enough to read on every request.</summary>
    long LeaderNodeId { get; }

    /// <summary>The reason why the group has failed, or null if it is healthy. Cheap enough to read on every request.</summary>
    string? Fault { get; }

    /// <summary>
    /// The reason why this node must not serve the table, or null if it may. Either its copy has diverged from the leader's, or the two
    /// have not been compared since the node started. As cheap to read as <see cref="Term"/>. <see cref="Status"/> reports the reason as a
    /// fault.
    /// </summary>
    string? UnavailableReason { get; }

    /// <summary>The group's status, for operators. Too expensive to read on every request, because it can query the databases.</summary>
    GroupStatus Status { get; }
}

public readonly record struct ProposalOutcome(CommandResult? Result, GroupFailure Failure, string? Reason)
{
    public static ProposalOutcome Applied(CommandResult result) => new(result, GroupFailure.None, null);

    public static ProposalOutcome Failed(GroupFailure failure, string reason) => new(null, failure, reason);
}

public readonly record struct BarrierOutcome(GroupFailure Failure, string? Reason)
{
    public bool Succeeded => Failure == GroupFailure.None;
}

/// <param name="LeaderNodeId">0: no leader known.</param>
/// <param name="FlushedIndex">Last entry whose changes are flushed to the table's files. The log may be compacted up to it.</param>
/// <param name="LogBytes">Payload bytes of the entries in the log.</param>
/// <param name="StoreBytes">Estimated bytes of the table's state on disk and in write buffers, changelog included.</param>
/// <param name="OldestRevision">Oldest revision still in the changelog; 0 when it is empty.</param>
/// <param name="Fault">Why the group is not working; null if it is healthy.</param>
public sealed record GroupStatus(
    long GroupId,
    long LeaderNodeId,
    long Term,
    long FirstIndex,
    long LastIndex,
    long CommitIndex,
    AppliedState Applied,
    long FlushedIndex,
    long LogBytes,
    long StoreBytes,
    long OldestRevision,
    string? Fault);
