using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

/// <summary>
/// The callbacks through which the consensus loop uses one group's log and state machine on this node. Only the loop's thread calls them;
/// they must be fast and must not block.
/// </summary>
public interface IReplica
{
    /// <summary>
    /// Whether this node should start an election before the others, so that the groups' leaders are spread over the nodes.
    /// </summary>
    bool IsPreferredLeader { get; }

    /// <summary>
    /// Whether to postpone this node's election because another node would make a better leader. Checked before each election.
    /// </summary>
    bool ShouldDeferElection { get; }

    /// <summary>
    /// Proposes the group's queued writes with <see cref="RaftCore.Propose"/>, or refuses them if this node is not the leader. Called in
    /// response to <see cref="LoopGroup.SchedulePropose"/>.
    /// </summary>
    void ProposeQueued(RaftCore core);

    /// <summary>Queues the term and vote to be written to disk with the next sync.</summary>
    void Write(HardState state);

    /// <summary>Queues the empty entry with which a new leader begins its term.</summary>
    void WriteEmptyEntry(long term);

    /// <summary>
    /// Queues entries received from the leader for writing. They replace any existing entries from index <paramref name="first"/> on.
    /// </summary>
    /// <param name="records">
    /// The records made by <see cref="ConsensusLoopOptions.ToLogRecord"/>. The callee takes ownership of them.
    /// </param>
    void QueueLogWrite(long first, ReadOnlySpan<byte[]> records);

    /// <summary>
    /// Reads a log entry and returns the bytes to send to a follower. The follower decodes them with
    /// <see cref="ConsensusLoopOptions.ToLogRecord"/>.
    /// </summary>
    ReadOnlyMemory<byte> Read(long index);

    /// <summary>
    /// Called when the entries up to <paramref name="index"/> are ready to apply: they are committed, and synced on this node.
    /// </summary>
    void OnCommitted(long index);

    /// <summary>Called when the group's term or leader changes, or when this node starts or stops serving as the leader.</summary>
    void OnLeadershipChanged(LeadershipView view);

    void OnAckSentToLeader(long term, long index);

    /// <summary>
    /// Whether this node must refuse entries from the given leader, because the two nodes are known to have committed different entries.
    /// </summary>
    bool RefusesLeader(int leader, long term);

    /// <summary>
    /// Called when a leader's message contradicts this node's committed entries. See <see cref="ReceiveResult.HasDiverged"/>.
    /// </summary>
    void OnDivergence(int leader, long term);

    /// <summary>
    /// Called when this node must fetch a snapshot at the given index or later, because the leader has compacted entries that the node
    /// needs.
    /// </summary>
    void RequestSnapshot(int leader, long index);

    /// <summary>Whether this node stores no more data for the group now, because its disk is full.</summary>
    /// <param name="isBehind">Whether the leader has committed entries that this node lacks.</param>
    bool RefusesWritesOnFullDisk(bool isBehind);

    /// <summary>
    /// Whether a record made by <see cref="ConsensusLoopOptions.ToLogRecord"/> holds a write, and not only Raft's own data.
    /// </summary>
    bool IsWriteRecord(byte[] record);
}

/// <summary>
/// Records Raft events of all groups, so that a run can be checked against the specification. Called on the loop's thread.
/// </summary>
public interface IConsensusTrace
{
    void RecordElected(long group, long term);

    /// <summary>
    /// Records that this node has acknowledged entries to the leader of the given term. Up to the given index, this node's log is synced
    /// and matches the leader's.
    /// </summary>
    void RecordAckSent(long group, long term, long index);

    /// <summary>Records that this node, as leader, has received a member's acknowledgement of the entries up to the given index.</summary>
    void RecordAckReceived(long group, long term, long member, long index);

    void RecordCommitted(long group, long index);
}

/// <summary>Thread-safe.</summary>
public interface IPeerSender
{
    int Node { get; }

    bool IsConnected { get; }

    /// <summary>Sends a frame without blocking. Frames can be lost, but are never reordered.</summary>
    /// <param name="owner">The sender may dispose it once it no longer reads the frame.</param>
    void Send(ReadOnlyMemory<byte> frame, IDisposable? owner);
}
