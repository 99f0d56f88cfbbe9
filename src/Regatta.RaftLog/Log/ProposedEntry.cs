using Regatta.Core.Apply;

namespace Regatta.RaftLog.Log;

/// <summary>
/// Links a log entry that was proposed on this node to the callers that wait for its result. The log keeps it with the entry, so that they
/// can be answered when the entry is applied.
/// </summary>
internal sealed class ProposedEntry(IProposalWaiters waiters)
{
    /// <summary>The callers to notify when the entry is committed, applied or lost.</summary>
    public IProposalWaiters Waiters => waiters;

    /// <summary>
    /// Whether the entry was appended to the log. If so, a failure leaves its outcome unknown; if not, the write had no effect.
    /// </summary>
    public bool IsInLog { get; set; }
}

/// <summary>
/// Notifies the callers whose writes share one proposed log entry when it is committed, applied or lost. Methods may be called from any
/// thread, without locks of the log.
/// </summary>
internal interface IProposalWaiters : ICommandResults
{
    /// <summary>Completes when all callers have their outcome.</summary>
    Task Settled { get; }

    /// <summary>Allows the next batch of writes to be built into an entry and proposed.</summary>
    void FreeSlot();

    /// <summary>The entry is committed and will be applied: the next one may be proposed.</summary>
    void Committed();

    /// <summary>The entry is applied and its results are visible to readers.</summary>
    void Applied();

    /// <summary>The entry was replaced by another leader, or its outcome is unknown.</summary>
    void Lost(string reason);

    /// <summary>Fails all callers that are still waiting. Does nothing if the entry's outcome was reported before.</summary>
    void Fail(GroupFailure failure, string reason);
}
