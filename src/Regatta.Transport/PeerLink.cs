namespace Regatta.Transport;

/// <summary>
/// The handle for calls to one other node of the site. It outlives reconnects and uses the current connection, if there is one.
/// </summary>
/// <param name="onChanged">Called after a connection was opened or closed, on any thread and without locks.</param>
internal sealed class PeerLink(long nodeId, Action<PeerLink> onChanged) : IPeer
{
    private PeerConnection? _connection;

    public long NodeId => nodeId;

    public bool IsConnected => Volatile.Read(ref _connection) is not null;

    public object? Connection => Current;

    public PeerConnection? Current => Volatile.Read(ref _connection);

    public TimeSpan TimeSinceLastMessage => Volatile.Read(ref _connection)?.TimeSinceLastMessage ?? TimeSpan.MaxValue;

    public Task<ReadOnlyMemory<byte>> CallAsync(
        long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        if (Volatile.Read(ref _connection) is { } connection)
            return connection.Outbox.CallAsync(group, method, request, cancellationToken);
        return Outbox.Unavailable(nodeId, "there is no connection to it");
    }

    public void Post(PeerMethod method, ReadOnlyMemory<byte> message, IDisposable? owner = null) =>
        Volatile.Read(ref _connection)?.Outbox.Post(method, message, owner);

    /// <summary>
    /// Switches to a new connection and closes the previous one. The handshake has already refused the new one if the previous one still
    /// answered (see <see cref="DuplicateNodeDetector"/>).
    /// </summary>
    public void Attach(PeerConnection connection)
    {
        Interlocked.Exchange(ref _connection, connection)?.Close("replaced by a newer connection with the same node");
        onChanged(this);
    }

    public void Close(string reason) => Volatile.Read(ref _connection)?.Close(reason);

    public void Detach(PeerConnection connection)
    {
        if (Interlocked.CompareExchange(ref _connection, null, connection) == connection)
            onChanged(this);
    }
}
