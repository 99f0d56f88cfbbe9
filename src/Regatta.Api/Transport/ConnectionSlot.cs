namespace Regatta.Api.Transport;

internal enum ConnectionState
{
    /// <summary>The connection is new, was refused, or has carried only health checks and calls of strangers.</summary>
    Unadmitted,

    /// <summary>The connection counts toward the limit, and can make any call.</summary>
    Admitted,

    /// <summary>The connection uses the room that is kept for administrators, and can make only their calls.</summary>
    Reserved,

    Closing,
}

/// <summary>What a <see cref="ConnectionLimiter"/> knows about one connection. It changes only under the limiter's lock.</summary>
internal sealed class ConnectionSlot(ClientConnection connection)
{
    private volatile ConnectionState _state;

    public ConnectionState State
    {
        get => _state;
        set => _state = value;
    }

    public long OpenedAt { get; } = connection.Owner.NowTimestamp;

    /// <summary>The connection's place in the queue of its <see cref="State"/>.</summary>
    public LinkedListNode<ClientConnection> QueueNode { get; } = new(connection);

    public long QueuedAt { get; set; }

    /// <summary>The connection's place among those of its client, while it is admitted.</summary>
    public LinkedListNode<ClientConnection> ClientNode { get; } = new(connection);

    /// <summary>The client whose call admitted the connection.</summary>
    public string Client { get; set; } = "";
}
