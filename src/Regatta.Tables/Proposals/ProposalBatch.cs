using Regatta.Core;
using Regatta.RaftLog;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.Proposals;

/// <summary>
/// The proposals that share one Raft log entry, in the order of its commands. Completes them when the entry is applied or fails.
/// </summary>
/// <param name="grant">Null for a small entry.</param>
/// <param name="ungrantedBytes">The bytes of the writes that no grant covers.</param>
internal sealed class ProposalBatch(
    ProposalBatcher batcher, Proposal[] proposals, LogAdmission admission, LogGrant? grant, long ungrantedBytes, long proposedAt)
    : IProposalWaiters
{
    private readonly TaskCompletionSource _completion = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private int _isRoomReleased;
    private int _isCompleted;
    private int _isNextEntryAllowed;

    /// <summary>Completes when all callers have their outcome.</summary>
    public Task Completion => _completion.Task;

    public ReadOnlySpan<Proposal> Proposals => proposals;

    public void SetResultAt(int position, CommandResult result) => proposals[position].Result = result;

    public void OnCommitted()
    {
        if (Interlocked.Exchange(ref _isRoomReleased, 1) == 0)
        {
            admission.RecordCommitted(grant, proposedAt);
            batcher.ReleaseRoom(grant, ungrantedBytes);
        }

        AllowNextEntry();
    }

    public void OnApplied() => Complete(GroupFailure.None, null);

    public void OnOutcomeUnknown(string reason) => Fail(GroupFailure.Unknown, $"The write may or may not be applied: {reason}.");

    /// <summary>Fails all callers that are still waiting. Does nothing if the entry's outcome was reported before.</summary>
    public void Fail(GroupFailure failure, string reason) => Complete(failure, reason);

    /// <summary>
    /// Completes the proposals, on the first call only. Later calls must not touch them, because completed proposals are pooled and may
    /// already belong to other writes.
    /// </summary>
    private void Complete(GroupFailure failure, string? reason)
    {
        if (Interlocked.Exchange(ref _isCompleted, 1) == 0)
        {
            if (Interlocked.Exchange(ref _isRoomReleased, 1) == 0)
                batcher.ReleaseRoom(grant, ungrantedBytes);
            batcher.Complete(proposals, failure, reason);
            _completion.SetResult();
        }

        AllowNextEntry();
    }

    /// <summary>Only the first call has an effect.</summary>
    public void AllowNextEntry()
    {
        if (Interlocked.Exchange(ref _isNextEntryAllowed, 1) == 0)
            batcher.AllowNextEntry();
    }
}
