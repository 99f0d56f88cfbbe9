using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.RaftLog.Engines;

/// <summary>An engine-independent interface to one table's Raft group on this node. Thread-safe.</summary>
/// <remarks>After disposal, the engine makes no more calls to the group's log or callbacks.</remarks>
internal interface IConsensus : IAsyncDisposable
{
    /// <summary>The argument is the new leader's node id, or 0 if no leader is known.</summary>
    event Action<long>? LeaderChanged;

    /// <summary>The leader's node id, or 0 if no leader is known.</summary>
    long LeaderNodeId { get; }

    /// <summary>Whether this node is the leader and is ready to serve linearizable reads. False if the engine has failed.</summary>
    bool IsLeader { get; }

    /// <summary>Checks that the engine works. Called periodically.</summary>
    /// <returns>The reason why the group must be restarted, or null if the engine is healthy.</returns>
    string? FindFault();

    /// <returns>True if this node is the only voter, and has therefore become the leader.</returns>
    Task<bool> StartAsync(CancellationToken cancellationToken);

    /// <summary>
    /// Signals that writes are waiting. When the engine is ready for a new entry, it runs the batcher, which builds the entry and passes it
    /// to <see cref="ReplicateAsync"/>.
    /// </summary>
    void Schedule(IThreadPoolWorkItem batcher);

    /// <summary>
    /// Proposes and replicates an entry. Completes when every write in the entry has succeeded or failed. Never throws: failures are
    /// reported to <c>waiters</c>.
    /// </summary>
    Task ReplicateAsync(ReadOnlyMemory<byte> payload, IProposalWaiters waiters);

    /// <summary>Called when there is no upcoming AppendEntries to carry it.</summary>
    void BroadcastCommit();

    /// <summary>Confirms with a majority that this node was still the leader at some point after the call began (ReadIndex).</summary>
    /// <exception cref="OperationCanceledException">The call was cancelled before a majority answered.</exception>
    ValueTask<bool> ConfirmLeadershipAsync(CancellationToken cancellationToken);

    /// <summary>
    /// Returns the latest time at which this node is known to have been the leader. A commit index read after this call covers everything
    /// committed before that time.
    /// </summary>
    /// <returns>A timestamp, or null if this node is not the leader or no majority has answered yet.</returns>
    long? GetLastQuorumContact();

    /// <summary>Call this only when no proposed entry is pending.</summary>
    /// <returns>Null if the peer is now the leader; otherwise the reason for the failure.</returns>
    Task<string?> TransferLeadershipAsync(IPeer peer, CancellationToken cancellationToken);

    /// <summary>Returns the last index that this node has acknowledged to the leader of the given term, or 0 if none.</summary>
    long GetAckedIndex(long term);

    /// <summary>Deletes log entries that have been flushed to the table's files. See <see cref="EntryLog.CompactAsync"/>.</summary>
    Task CompactAsync(long flushedIndex, long retainBytes);

    /// <summary>
    /// Appends a membership change to the log. This node must be the leader. At most one voter can be added or removed at a time.
    /// </summary>
    /// <returns>Null if the entry was appended; otherwise the reason why the change was refused.</returns>
    Task<string?> ChangeMembersAsync(GroupMembers next, CancellationToken cancellationToken);

    /// <summary>Handles an engine-specific RPC for this group from another node.</summary>
    /// <exception cref="NotSupportedException">The engine has no such call.</exception>
    ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long from, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);
}
