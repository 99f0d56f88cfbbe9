using Regatta.Core.Apply;

namespace Regatta.RaftLog.Log;

/// <summary>
/// The callers of an entry that was proposed on this node. The log keeps the object with the entry, so the applier finds the callers there.
/// </summary>
internal sealed class ProposedEntry(IProposalWaiters waiters)
{
    /// <summary>They get the results and the events of the entry.</summary>
    public IProposalWaiters Waiters => waiters;

    /// <summary>True if the entry is in the log: a later failure means "unknown". False: nothing has happened.</summary>
    public bool IsInLog { get; set; }
}

/// <summary>The callers of one proposed entry. Methods may be called from any thread, without locks of the log.</summary>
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
