using Regatta.Core.Apply;

namespace Regatta.RaftLog.Log;

/// <summary>The log keeps this object next to the entry, so that the callers can be answered when the entry is applied.</summary>
internal sealed class ProposedEntry(IProposalWaiters waiters)
{
    public IProposalWaiters Waiters => waiters;

    /// <summary>
    /// Whether the entry was appended to the log. If so, a failure leaves its outcome unknown; if not, the write had no effect.
    /// </summary>
    public bool IsInLog { get; set; }
}

/// <summary>
/// Reports the outcome of a proposed entry to the callers whose writes it contains. The methods can be called from any thread. The log
/// holds no locks when it calls them.
/// </summary>
internal interface IProposalWaiters : ICommandResultSink
{
    /// <summary>Completes when every caller has been given a result or an error.</summary>
    Task Completion { get; }

    void AllowNextEntry();

    /// <summary>Called, perhaps twice, when the entry is committed but not yet applied. The next entry can now be proposed.</summary>
    void OnCommitted();

    /// <summary>Called when the entry has been applied and its changes are visible to readers.</summary>
    void OnApplied();

    /// <summary>
    /// Tells the callers that their writes may or may not be applied. Called when another leader replaces the entry, or when this node
    /// cannot determine the entry's outcome.
    /// </summary>
    void OnOutcomeUnknown(string reason);

    /// <summary>Fails all callers that are still waiting. Does nothing if the entry's outcome was reported before.</summary>
    void Fail(GroupFailure failure, string reason);
}
