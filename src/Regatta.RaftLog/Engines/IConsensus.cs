using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.RaftLog.Engines;

/// <summary>
/// The interface through which a table uses its Raft group on this node, whichever engine runs it: replicates entries, confirms and
/// transfers leadership, and changes members. Thread-safe.
/// </summary>
/// <remarks>After disposal, the engine makes no more calls to the group's log or callbacks.</remarks>
internal interface IConsensus : IAsyncDisposable
{
    /// <summary>Called with the new leader's node id, or 0 if none is known.</summary>
    event Action<long>? LeaderChanged;

    /// <summary>0: none is known.</summary>
    long LeaderNodeId { get; }

    /// <summary>This node leads and can serve linearizable reads. False after a failure of the engine.</summary>
    bool Leads { get; }

    /// <summary>Checks that the engine works. Called periodically.</summary>
    /// <returns>Why the group must be restarted; null: it works.</returns>
    string? FindFault();

    /// <summary>Returns when the group takes part.</summary>
    /// <returns>This node is the only voter, and leads.</returns>
    Task<bool> StartAsync(CancellationToken cancellationToken);

    /// <summary>
    /// Writes are waiting: runs the batcher, which builds an entry and passes it to <see cref="ReplicateAsync"/>, when
    /// the engine is ready for one.
    /// </summary>
    void Schedule(IThreadPoolWorkItem batcher);

    /// <summary>Replicates an entry. Completes when nothing more will happen to its callers; never throws.</summary>
    Task ReplicateAsync(ReadOnlyMemory<byte> payload, IProposalWaiters callers);

    /// <summary>Sends the commit index to the followers. Called when no next entry is about to carry it.</summary>
    void TellCommit();

    /// <summary>Returns whether a majority has followed this leader after the call.</summary>
    /// <exception cref="OperationCanceledException">Cancelled before that was known.</exception>
    ValueTask<bool> ConfirmLeadershipAsync(CancellationToken cancellationToken);

    /// <summary>
    /// A moment at which this node was certainly the leader. What was committed before it is below the commit index
    /// that is read after the call.
    /// </summary>
    /// <returns>A time stamp; null: this node does not lead, or no majority has answered yet.</returns>
    long? LastQuorumContact();

    /// <summary>Lets another node take over, when all entries have their outcome.</summary>
    /// <returns>Null: it leads now. Otherwise the reason why not.</returns>
    Task<string?> HandOverAsync(IPeer peer, CancellationToken cancellationToken);

    /// <summary>The index up to which this node has acknowledged the leader of that term; 0: none.</summary>
    long AcknowledgedIn(long term);

    /// <summary>Deletes entries that the table's state on disk has, see <see cref="EntryLog.CompactAsync"/>.</summary>
    Task CompactAsync(long flushed, long retainBytes);

    /// <summary>
    /// Appends an entry that changes the group's members, as the leader. At most one voter can be added or removed at a time.
    /// </summary>
    /// <returns>Null: it is in the log. Otherwise why not.</returns>
    Task<string?> ChangeMembersAsync(GroupMembers next, CancellationToken cancellationToken);

    /// <summary>Serves a call of the same engine on another node.</summary>
    /// <exception cref="NotSupportedException">The engine has no such call.</exception>
    ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long from, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);
}
