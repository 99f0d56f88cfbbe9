using Microsoft.Extensions.Logging;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>
/// Limits the connections of one or more ports. A connection counts from its first call, because only then is its client known and a
/// refusal can carry a reason. No operation visits all connections. Thread-safe.
/// </summary>
/// <remarks>See docs/design/limits.md#connections.</remarks>
internal sealed partial class ConnectionLimiter(int maxConnections, TimeProvider time, ILogger logger)
{
    /// <summary>How long <c>regatta status</c> reports a limit after it has last refused something.</summary>
    public static readonly TimeSpan ReportPeriod = TimeSpan.FromSeconds(10);

    // A client that makes one call after another has no open call in between, but is not idle.
    private static readonly TimeSpan MinIdleTime = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan MinReservedIdleTime = TimeSpan.FromMilliseconds(100);

    // A refused client may retry on its connection for this long, which saves handshakes. Then a load balancer can choose another node.
    private static readonly TimeSpan RefusedConnectionLifetime = TimeSpan.FromSeconds(5);

    private readonly Lock _gate = new();
    private readonly LinkedList<ClientConnection> _unadmitted = [];
    private readonly IdleConnectionQueue _admitted = new(MinIdleTime, time);
    private readonly IdleConnectionQueue _reserved = new(MinReservedIdleTime, time);
    private readonly ClientShares _shares = new(maxConnections);
    private readonly LogThrottle _closeLog = new(ReportPeriod, time);
    private readonly LogThrottle _refusalLog = new(ReportPeriod, time);
    private readonly int _maxReserved = 8 + (maxConnections / 128);
    private readonly int _maxOpen = GetMaxOpen(maxConnections);
    private long _refusedCount;
    private long _lastRefusalAt;

    public int MaxConnections => maxConnections;

    /// <summary>One for each socket. There are more than open connections, because a displaced connection takes time to close.</summary>
    public SemaphoreSlim SocketPermits { get; } = new(GetMaxOpen(maxConnections) + 8 + (maxConnections / 32));

    /// <summary>The connections that are not being closed, in any state.</summary>
    public int OpenCount
    {
        get
        {
            lock (_gate)
                return _unadmitted.Count + _admitted.Count + _reserved.Count;
        }
    }

    public long RefusedCount => Interlocked.Read(ref _refusedCount);

    public bool IsAtLimit
    {
        get
        {
            lock (_gate)
                return _admitted.Count >= maxConnections || (_refusedCount > 0 && time.GetElapsedTime(_lastRefusalAt) < ReportPeriod);
        }
    }

    /// <summary>Returns the highest limit whose <see cref="SocketPermits"/> exceed the given number by at most 24.</summary>
    public static long GetLimitForSockets(long sockets) => sockets * 32 / 35;

    /// <summary>Returns the clients with the most admitted connections.</summary>
    public (string Client, int Count)[] GetLargestClients(int count)
    {
        lock (_gate)
            return _shares.GetLargest(count);
    }

    /// <summary>Adds a new connection. If too many are open, the oldest unadmitted one is closed.</summary>
    public void Add(ClientConnection connection)
    {
        ClientConnection victim;
        lock (_gate)
        {
            _unadmitted.AddLast(connection.Slot.QueueNode);
            if (OpenCount <= _maxOpen)
                return;
            victim = _unadmitted.First!.Value;
            Remove(victim);
        }

        Close(victim, "it was not admitted, and newer connections need the room");
    }

    /// <summary>Idempotent.</summary>
    public void Remove(ClientConnection connection)
    {
        lock (_gate)
        {
            ConnectionSlot slot = connection.Slot;
            if (slot.State == ConnectionState.Admitted)
                _shares.Remove(slot);
            if (GetQueue(slot.State) is { } queue)
                queue.Remove(connection);
            else
                slot.QueueNode.List?.Remove(slot.QueueNode);
            slot.State = ConnectionState.Closing;
        }
    }

    /// <summary>Admits a connection for a call of a client that is no stranger.</summary>
    /// <param name="mayUseReserve">Whether the call is an administrator's.</param>
    /// <exception cref="ServerException">UNAVAILABLE if there is no room, so that the client tries another node.</exception>
    public void Admit(ClientConnection connection, string client, bool mayUseReserve)
    {
        bool isAdmitted;
        (ClientConnection Connection, string Reason)? victim;
        lock (_gate)
        {
            if (connection.Slot.State == ConnectionState.Closing)
                throw ServerError.Unavailable("the node is closing this connection; nothing was written; try again").ToException();
            isAdmitted = TryAdmit(connection, client, out victim) || (mayUseReserve && TryReserve(connection, out victim));
        }

        if (victim is { } displaced)
            Close(displaced.Connection, displaced.Reason);
        if (!isAdmitted)
            throw Refuse(connection, client).ToException();
    }

    /// <summary>Call this when the last call has ended of a connection that a search found busy.</summary>
    public void Requeue(ClientConnection connection)
    {
        lock (_gate)
            GetQueue(connection.Slot.State)?.MoveToEnd(connection);
    }

    // Beyond the limit, there is room for administrators, and at least as much for unadmitted connections.
    private static int GetMaxOpen(int limit) => limit + 16 + (limit / 16);

    private IdleConnectionQueue? GetQueue(ConnectionState state) => state switch
    {
        ConnectionState.Admitted => _admitted,
        ConnectionState.Reserved => _reserved,
        _ => null,
    };

    private bool TryAdmit(ClientConnection connection, string client, out (ClientConnection Connection, string Reason)? victim)
    {
        victim = null;
        if (connection.Slot.State == ConnectionState.Admitted)
            return true;
        if (_admitted.Count >= maxConnections)
        {
            if (_admitted.FindIdle() is { } idle)
                victim = (idle, "it was idle");
            else if (_shares.FindExcess(client) is { } excess)
                victim = (excess, $"{excess.Slot.Client} has far more than its share");
            else
                return false;
            Remove(victim.Value.Connection);
        }

        Remove(connection);
        connection.Slot.Client = client;
        connection.Slot.State = ConnectionState.Admitted;
        _admitted.Add(connection);
        _shares.Add(connection.Slot);
        return true;
    }

    private bool TryReserve(ClientConnection connection, out (ClientConnection Connection, string Reason)? victim)
    {
        victim = null;
        if (connection.Slot.State == ConnectionState.Reserved)
            return true;
        if (_reserved.Count >= _maxReserved)
        {
            if (_reserved.FindIdle() is not { } idle)
                return false;
            victim = (idle, "it was idle");
            Remove(idle);
        }

        Remove(connection);
        connection.Slot.State = ConnectionState.Reserved;
        _reserved.Add(connection);
        return true;
    }

    private ServerError Refuse(ClientConnection connection, string client)
    {
        bool isClosed;
        lock (_gate)
        {
            _refusedCount++;
            _lastRefusalAt = time.GetTimestamp();
            ConnectionSlot slot = connection.Slot;
            isClosed = slot.State == ConnectionState.Unadmitted && time.GetElapsedTime(slot.OpenedAt) >= RefusedConnectionLifetime;
            if (isClosed)
                Remove(connection);
        }

        if (isClosed)
            connection.Close("its calls were refused at the connection limit", time);
        if (_refusalLog.ShouldLog(out int refused))
            LogRefused(maxConnections, refused, client);
        return ServerError.Unavailable(
            $"the node has reached its limit of {maxConnections} connections (api.max-concurrent-connections); nothing was written; "
            + "use another node, share connections, or try again later");
    }

    private void Close(ClientConnection connection, string reason)
    {
        connection.Close("the node has reached its connection limit, and " + reason, time);
        if (_closeLog.ShouldLog(out int closed))
            LogClosed(maxConnections, closed, connection.RemoteAddress, reason);
    }

    [LoggerMessage(
        LogLevel.Warning,
        "Calls refused at the limit of {Limit} connections: {Refused}. The last one was from {Client}. "
        + "Add nodes, or raise the node's memory, its limit of open files or api.max-concurrent-connections.")]
    private partial void LogRefused(int limit, int refused, string client);

    [LoggerMessage(LogLevel.Warning, "Connections closed at the limit of {Limit}: {Closed}. The last one was from {Remote}: {Reason}.")]
    private partial void LogClosed(int limit, int closed, string remote, string reason);
}
