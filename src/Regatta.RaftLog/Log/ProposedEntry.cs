using Regatta.Core.Apply;

namespace Regatta.RaftLog.Log;

/// <summary>
/// Links a log entry that was proposed on this node to the callers that wait for its result. The log keeps it with the entry, so that they
/// can be answered when the entry is applied.
/// </summary>
internal sealed class ProposedEntry(IProposalWaiters waiters)
{
    /// <summary>They get the results and the events of the entry.</summary>
    public IProposalWaiters Waiters => waiters;

    /// <summary>True if the entry is in the log: a later failure means "unknown". False: nothing has happened.</summary>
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

    /// <summary>The next entry may be built.</summary>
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
