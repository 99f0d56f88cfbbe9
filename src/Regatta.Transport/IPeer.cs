namespace Regatta.Transport;

/// <summary>
/// Sends calls and messages to one other node of the site. The interface between Raft groups and the network: <c>PeerNetwork</c> in
/// production, a simulated network in tests. All members may be called from any thread.
/// </summary>
internal interface IPeer
{
    long NodeId { get; }

    /// <summary>The connection is up, and the handshake has succeeded.</summary>
    bool IsConnected { get; }

    /// <summary>Identifies the current connection: a restarted node has another one. Null without a connection.</summary>
    object? Connection { get; }

    /// <summary>Time since the last message from the node over this connection; <see cref="TimeSpan.MaxValue"/> without one.</summary>
    TimeSpan TimeSinceLastMessage { get; }

    /// <summary>
    /// Sends a request and waits for the reply. Calls of one group are sent in the order in which they were made; those of different groups
    /// are not ordered. Waits while the group has too many bytes in flight.
    /// </summary>
    /// <param name="request">Not changed until the task completes; the callee gets a copy.</param>
    /// <returns>The reply; the caller's own.</returns>
    /// <exception cref="PeerUnavailableException">There is no connection, or it broke.</exception>
    /// <exception cref="PeerCallException">The other node refused the call or failed; the message is the other node's.</exception>
    /// <exception cref="OperationCanceledException">The other node may have received the request; its reply is dropped.</exception>
    Task<ReadOnlyMemory<byte>> CallAsync(long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

    /// <summary>
    /// Sends a message that has no reply; it is dropped without a connection. Messages arrive in the order of calls. The caller limits how
    /// many are on their way.
    /// </summary>
    /// <param name="message">Must not be changed any more.</param>
    void Post(PeerMethod method, ReadOnlyMemory<byte> message) => _ = CallAsync(0, method, message, CancellationToken.None).ContinueWith(
        static call => call.Exception, CancellationToken.None, TaskContinuationOptions.OnlyOnFaulted, TaskScheduler.Default);
}

/// <summary>
/// Handles the RPCs that other nodes of the site send to this node. May be called concurrently; calls of one Raft group are started in the
/// order in which they were sent.
/// </summary>
internal interface IPeerHandler
{
    /// <summary>An exception becomes a <see cref="PeerCallException"/> at the caller, with the same message.</summary>
    /// <param name="request">The callee's own.</param>
    ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long fromNode, long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

    /// <summary>Takes a message that has no reply, see <see cref="IPeer.Post"/>. Called on the connection's reader: must be fast.</summary>
    /// <param name="message">Valid only during the call.</param>
    /// <exception cref="IOException">The message is malformed: the connection is closed.</exception>
    void Receive(long fromNode, PeerMethod method, ReadOnlyMemory<byte> message) =>
        throw new MalformedFrameException($"it sent {method} without expecting a reply");
}

/// <summary>
/// The RPC methods between the nodes of a site. Numbers are on the wire and never change. The transport does not interpret them.
/// </summary>
internal enum PeerMethod : byte
{
    Append = 1,
    Vote = 2,
    PreVote = 3,
    InstallSnapshot = 4,
    Propose = 5,
    ReadIndex = 6,

    /// <summary>To the leader: transfer the leadership to a node.</summary>
    Transfer = 7,

    /// <summary>From the leader: start an election now.</summary>
    Campaign = 8,

    /// <summary>To the leader: whether a point of the caller's history is part of its history.</summary>
    Compare = 9,

    /// <summary>Group 0: the node's information about the site, and its terms.</summary>
    Site = 16,

    /// <summary>Group 0: the site was created.</summary>
    Found = 17,

    /// <summary>Group 0: commit indexes of groups that the sender leads.</summary>
    Commits = 19,

    /// <summary>Group 0: a request of a higher layer, not of the groups.</summary>
    Node = 18,

    /// <summary>Group 0: heartbeats of groups that the sender leads.</summary>
    Heartbeats = 20,

    /// <summary>Messages of all groups in one, without a reply.</summary>
    Frame = 21,

    /// <summary>Group 0: level and free bytes of the sender's disk; answered by those of the callee's.</summary>
    Disk = 23,

    SnapshotOpen = 24,
    SnapshotRead = 25,
    SnapshotClose = 26,

    /// <summary>
    /// The sender has a staged snapshot of the group, named by the hash of its files (16 bytes LE), and asks this node to fetch it. Answers
    /// 1 if this node has it, 0 while it is being fetched.
    /// </summary>
    Stage = 27,

    /// <summary>Group 0, to the leader of the catalogue's group: adds or removes a node of the site.</summary>
    ChangeNodes = 28,

    /// <summary>Group 0: the callee was removed from the site, and no group needs it any more.</summary>
    Removed = 29,
}

/// <summary>A call to another node failed because there is no connection to it, or the connection broke before the reply arrived.</summary>
/// <param name="wasSent">The request had been handed to a connection: the other node may have acted on it.</param>
internal sealed class PeerUnavailableException(long nodeId, bool wasSent, string reason, Exception? cause = null)
    : IOException($"Node {nodeId} is not reachable: {reason}", cause)
{
    public bool WasSent => wasSent;
}

/// <summary>A call reached the other node, which refused it or failed. The message is that node's error text.</summary>
internal sealed class PeerCallException(string message) : IOException(message);
