using Regatta.Core;
using Regatta.RaftLog;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.Proposals;

/// <summary>
/// The proposals that share one Raft log entry, in the order of its commands. Completes them when the entry is applied or fails.
/// </summary>
internal sealed class ProposalBatch(Batcher owner, Proposal[] callers) : IProposalWaiters
{
    private readonly TaskCompletionSource _done = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private int _settled;
    private int _slotFreed;

    /// <summary>Completes when all callers have their outcome.</summary>
    public Task Settled => _done.Task;

    public ReadOnlySpan<Proposal> Callers => callers;

    public void Set(int position, CommandResult result) => callers[position].Result = result;

    public void Committed() => FreeSlot();

    public void Applied() => Settle(GroupFailure.None, null);

    public void Lost(string reason) => Fail(GroupFailure.Unknown, $"The write may or may not be applied: {reason}.");

    /// <summary>Fails all callers that are still waiting. Does nothing if the entry's outcome was reported before.</summary>
    public void Fail(GroupFailure failure, string reason) => Settle(failure, reason);

    /// <summary>
    /// Completes the proposals, on the first call only. Later calls must not touch them, because completed proposals are pooled and may
    /// already belong to other writes.
    /// </summary>
    private void Settle(GroupFailure failure, string? reason)
    {
        if (Interlocked.Exchange(ref _settled, 1) == 0)
        {
            owner.Settle(callers, failure, reason);
            _done.SetResult();
        }

        FreeSlot();
    }

    /// <summary>Lets the batcher build the next entry. Only the first call has an effect.</summary>
    public void FreeSlot()
    {
        if (Interlocked.Exchange(ref _slotFreed, 1) == 0)
            owner.FreeSlot();
    }
}
