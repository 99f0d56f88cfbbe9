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

    /// <summary>Identifies the current connection, and changes when the peer reconnects or restarts. Null while disconnected.</summary>
    object? Connection { get; }

    /// <summary>
    /// The time since the peer's last message on the current connection, or <see cref="TimeSpan.MaxValue"/> while disconnected.
    /// </summary>
    TimeSpan TimeSinceLastMessage { get; }

    /// <summary>
    /// Sends a request and waits for the reply. Calls of one group are sent in the order in which they were made; those of different groups
    /// are not ordered. Waits while the group has too many bytes in flight.
    /// </summary>
    /// <param name="request">The request body, which the caller must not modify until the task completes.</param>
    /// <returns>The reply, in a buffer that the caller owns.</returns>
    /// <exception cref="PeerUnavailableException">There is no connection, or it broke.</exception>
    /// <exception cref="PeerCallException">The other node refused the call or failed; the message is the other node's.</exception>
    /// <exception cref="OperationCanceledException">The other node may have received the request; its reply is dropped.</exception>
    Task<ReadOnlyMemory<byte>> CallAsync(long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

    /// <summary>
    /// Sends a one-way message, or drops it if there is no connection. Messages arrive in the order in which they were posted. There is no
    /// flow control, so the caller must limit how many are in flight.
    /// </summary>
    /// <param name="message">The message body, which the caller must not modify afterwards.</param>
    /// <param name="owner">Is disposed once the whole body has been sent, and otherwise never.</param>
    void Post(PeerMethod method, ReadOnlyMemory<byte> message, IDisposable? owner = null) =>
        _ = CallAsync(0, method, message, CancellationToken.None).ContinueWith(
            static call => call.Exception, CancellationToken.None, TaskContinuationOptions.OnlyOnFaulted, TaskScheduler.Default);
}

/// <summary>
/// Handles the RPCs that other nodes of the site send to this node. May be called concurrently; calls of one Raft group are started in the
/// order in which they were sent.
/// </summary>
internal interface IPeerHandler
{
    /// <summary>If this throws, the calling node gets a <see cref="PeerCallException"/> with the same message.</summary>
    /// <param name="request">The request body, in a buffer that the handler owns.</param>
    ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long fromNode, long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

    /// <summary>Handles a one-way message from <see cref="IPeer.Post"/>. Runs on the connection's read loop, so it must be fast.</summary>
    /// <param name="message">Valid only during the call.</param>
    /// <exception cref="IOException">The message is malformed: the connection is closed.</exception>
    void Receive(long fromNode, PeerMethod method, ReadOnlyMemory<byte> message) =>
        throw new MalformedFrameException($"it sent {method} without expecting a reply");
}

/// <summary>
/// The RPC methods between the nodes of a site. The transport does not interpret them. The values are part of the wire format and must not
/// change.
/// </summary>
internal enum PeerMethod : byte
{
    Append = 1,
    Vote = 2,
    PreVote = 3,
    InstallSnapshot = 4,
    Propose = 5,
    ReadIndex = 6,

    /// <summary>Asks the leader to transfer its leadership to a given node.</summary>
    Transfer = 7,

    /// <summary>Sent by the leader to make the receiver start an election at once.</summary>
    Campaign = 8,

    /// <summary>Asks the leader whether its history of a table matches the caller's at a given point.</summary>
    Compare = 9,

    /// <summary>
    /// With group id 0, asks a node which site it belongs to, or with a body how far the caller's disk had come. With any other id, asks
    /// for that Raft group's term or members.
    /// </summary>
    Site = 16,

    /// <summary>Tells a node during bootstrap that the new site has been created. Sent with group id 0.</summary>
    Found = 17,

    /// <summary>Carries the commit indexes of the Raft groups that the sender leads. Sent with group id 0.</summary>
    Commits = 19,

    /// <summary>
    /// A request to the node itself rather than to a Raft group. The layers above Raft define its content. Sent with group id 0.
    /// </summary>
    Node = 18,

    /// <summary>Carries the heartbeats of the Raft groups that the sender leads. Sent with group id 0.</summary>
    Heartbeats = 20,

    /// <summary>A one-way batch of Raft messages for any number of groups.</summary>
    Frame = 21,

    /// <summary>Reports how full the sender's disk is; the reply reports the same for the receiver. Sent with group id 0.</summary>
    Disk = 23,

    SnapshotOpen = 24,
    SnapshotRead = 25,
    SnapshotClose = 26,

    /// <summary>
    /// Asks the receiver to download a snapshot that the sender is ready to install. The request contains the hash of the snapshot's files
    /// (16 bytes, little-endian). The reply is 1 if the receiver already has the snapshot, otherwise 0.
    /// </summary>
    Stage = 27,

    /// <summary>Asks the catalogue's Raft leader to add a node to the site or to remove one. Sent with group id 0.</summary>
    ChangeNodes = 28,

    /// <summary>
    /// Tells the receiver that it was removed from the site and that no Raft group needs it any more. Sent with group id 0.
    /// </summary>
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
