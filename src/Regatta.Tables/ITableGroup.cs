using Regatta.Core;
using Regatta.RaftLog;

namespace Regatta.Tables;

/// <summary>
/// A table's Raft group on this node: the interface between consensus and the layers above it. Tests replace it by a simulated group. All
/// members may be called from any thread.
/// </summary>
public interface ITableGroup : IAsyncDisposable
{
    /// <summary>Never used again by another table of this site. 1 is the catalogue.</summary>
    long GroupId { get; }

    /// <summary>Local reads; what they see is a prefix of the table's history.</summary>
    ITableReader Reader { get; }

    /// <summary>
    /// Proposes a command and waits until it is applied on this node. Expected failures are outcomes, not exceptions. If the call is
    /// cancelled after the command was proposed, the outcome is "unknown".
    /// </summary>
    ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken);

    /// <summary>
    /// After success, <see cref="Reader"/> shows at least every write that was acknowledged before the call on any node of the site
    /// (linearizable read). Concurrent calls share one leadership check.
    /// </summary>
    ValueTask<BarrierOutcome> ReadBarrierAsync(CancellationToken cancellationToken);

    /// <summary>
    /// Timestamp of the last time at which a quorum is known to have followed this leader, about one heartbeat ago: everything committed
    /// before it, by any node, is in <see cref="Reader"/> now. Sends no message, unlike <see cref="ReadBarrierAsync"/>.
    /// </summary>
    /// <returns>Null: this node is not the leader, or cannot confirm it.</returns>
    /// <exception cref="OperationCanceledException">Cancelled before all committed entries were applied here.</exception>
    /// <exception cref="TableClosedException">The group has stopped.</exception>
    ValueTask<long?> LastQuorumContactAsync(CancellationToken cancellationToken);

    /// <summary>Completes when <see cref="ITableReader.Revision"/> is at least <paramref name="revision"/>.</summary>
    /// <exception cref="OperationCanceledException">Cancelled before the revision was reached.</exception>
    /// <exception cref="TableClosedException">The group has stopped.</exception>
    ValueTask WaitForRevisionAsync(long revision, CancellationToken cancellationToken);

    /// <summary>As <see cref="WaitForRevisionAsync"/>, for <see cref="ITableReader.Compacted"/>: a compaction takes no revision.</summary>
    Task WaitForCompactionAsync(long revision, CancellationToken cancellationToken);

    /// <summary>
    /// The table at the end of the first log entry whose revision is at or after <paramref name="revision"/>: the same content on every
    /// node. Waits for that entry. The cost for writers is one smaller batch.
    /// </summary>
    /// <returns>Null: this node's table has passed that revision. Otherwise the caller disposes the view.</returns>
    /// <exception cref="OperationCanceledException">Cancelled; nothing stays open.</exception>
    /// <exception cref="TableClosedException">The group has stopped.</exception>
    ValueTask<ExactView?> OpenViewAsync(long revision, CancellationToken cancellationToken);

    /// <summary>Transfers the leadership to a node of the site. Can be called on any node; writes wait meanwhile.</summary>
    /// <returns>Null: that node is the leader. Otherwise the reason why not.</returns>
    ValueTask<string?> MoveLeaderAsync(long nodeId, CancellationToken cancellationToken);

    /// <summary>The term as this node knows it, for the header of every reply: a volatile read, unlike <see cref="Status"/>.</summary>
    long Term { get; }

    /// <summary>The leader as this node knows it, 0 when it knows none; as cheap as <see cref="Term"/>.</summary>
    long LeaderNodeId { get; }

    /// <summary>The group's failure; null if it works. As cheap as <see cref="Term"/>.</summary>
    string? Fault { get; }

    /// <summary>
    /// Why this node must not serve the table: its state differs from the leader's history, or was not compared with it since the start.
    /// Null while it may. As cheap as <see cref="Term"/>. <see cref="Status"/> reports it as a fault.
    /// </summary>
    string? Withheld { get; }

    /// <summary>The status for operators. May query the databases: not for every request.</summary>
    GroupStatus Status { get; }
}

/// <summary>The outcome of a proposed write: its <see cref="Result"/> if it was applied, or a failure with its reason.</summary>
public readonly record struct ProposalOutcome(CommandResult? Result, GroupFailure Failure, string? Reason)
{
    public static ProposalOutcome Applied(CommandResult result) => new(result, GroupFailure.None, null);

    public static ProposalOutcome Failed(GroupFailure failure, string reason) => new(null, failure, reason);
}

/// <summary>The outcome of the wait that precedes a linearizable read (ReadIndex): success, or a failure with its reason.</summary>
public readonly record struct BarrierOutcome(GroupFailure Failure, string? Reason)
{
    public bool Succeeded => Failure == GroupFailure.None;
}

/// <summary>The status of a table's Raft group as this node sees it: leader, log positions and sizes.</summary>
/// <param name="LeaderNodeId">0: no leader known.</param>
/// <param name="FirstIndex">First entry that is still in the log.</param>
/// <param name="FlushedIndex">Last entry whose changes are flushed to the table's files. The log may be compacted up to it.</param>
/// <param name="LogBytes">Payload bytes of the entries in the log.</param>
/// <param name="StoreBytes">Estimated bytes of the table's state on disk and in write buffers, changelog included.</param>
/// <param name="OldestRevision">Oldest revision still in the changelog (the table's stored recent changes); 0 when it is empty.</param>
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
