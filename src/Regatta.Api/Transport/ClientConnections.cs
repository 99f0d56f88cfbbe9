using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Connections.Features;
using Microsoft.Extensions.Logging;
using Regatta.Api.Messages;
using Regatta.Platform;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>
/// Tracks a port's connections, and limits how much memory their calls use, so that no client can starve the others. Thread-safe.
/// </summary>
/// <remarks>
/// At the memory limit, it closes the connection that holds the most memory, counting only memory held for more than a second.
/// </remarks>
internal sealed partial class ClientConnections(ListenerLimits limits, TimeProvider time, ILogger<ClientConnections> logger)
{
    private const int HealthChecksPerSecond = 1000;
    private const int RenewalsPerSecondAndProcessor = 2500;

    // When memory is low, we may close a connection if one of its calls has held memory for this long. On a usable network link, a message
    // never stalls for this long.
    private static readonly TimeSpan MemoryHoldTimeout = TimeSpan.FromSeconds(1);

    // The maximum time that a call waits for memory. We free memory by closing connections one at a time, so this must be long enough to
    // close many.
    private static readonly TimeSpan MemoryWaitTimeout = 5 * MemoryHoldTimeout;

    // When memory is low, we look for a connection to close at most this often. The pause gives the connections that we have already closed
    // time to release their memory.
    private static readonly TimeSpan MinEvictionInterval = TimeSpan.FromMilliseconds(50);

    private static readonly TimeSpan LogInterval = TimeSpan.FromSeconds(10);

    private readonly Lock _gate = new();
    private readonly HashSet<ClientConnection> _connections = [];

    // The connections that have held counted memory since the last search for a victim. A crowd of quiet watchers is not among them.
    private readonly LinkedList<ClientConnection> _memoryHolders = [];

    private readonly MemoryWaiterLimiter _memoryWaiterLimiter = new(limits.MaxWaitingBytes);
    private readonly LogThrottle _evictionLog = new(LogInterval, time);
    private long _reservedBytes;
    private long _requestExpansionBytes;
    private long _transportBufferBytes;
    private int _isShedding;
    private long _lastEvictionScanAt;
    private long _lastShortageAt;

    public ListenerLimits Limits => limits;

    public TimeProvider Time => time;

    /// <summary>Limits the number of connections. Set it to share the limit of another port.</summary>
    public ConnectionLimiter Limiter { get; init; } = new(limits.MaxConnections, time, logger);

    public FloodLimiter HealthChecks { get; } = new(HealthChecksPerSecond, time);

    public FloodLimiter Renewals { get; } = new(RenewalsPerSecondAndProcessor * Math.Max(2, Environment.ProcessorCount), time);

    public LargeReadLimiter LargeReads { get; } = new(time);

    public UnauthenticatedCallLimiter UnauthenticatedLimiter { get; } =
        new(limits.MaxUnauthenticatedBytes / CallMemoryTracker.MinChargeBytes);

    public HeapMonitor? Heap { get; init; }

    public TlsHandshakeLimiter HandshakeLimiter { get; } = new(limits.MaxPendingTlsHandshakes, time);

    public IReadOnlyList<ClientConnection> OpenConnections
    {
        get
        {
            lock (_gate)
                return [.. _connections];
        }
    }

    /// <summary>Whether the port has recently refused a call or closed a connection for lack of memory.</summary>
    public bool WasShortOfMemory
    {
        get
        {
            long shortageAt = Volatile.Read(ref _lastShortageAt);
            return shortageAt != 0 && time.GetElapsedTime(shortageAt) < ConnectionLimiter.ReportPeriod;
        }
    }

    public long ReservedBytes => Volatile.Read(ref _reservedBytes);

    public long NowTimestamp => time.GetTimestamp();

    /// <summary>
    /// Whether memory use is so far over the limit that there is no room even for a small call. If so, reading this property also tries to
    /// free memory by closing a connection.
    /// </summary>
    public bool IsMemoryExhausted
    {
        get
        {
            if (ReservedBytes <= limits.MaxTotalCallMemoryBytes + (limits.MaxTotalCallMemoryBytes / 2))
                return false;
            EvictForMemory();
            return true;
        }
    }

    public async Task ServeAsync(ConnectionContext context, ConnectionDelegate next)
    {
        ClientConnection connection = new(this, context);
        using ConnectionBufferPool? buffers =
            context.Features.Get<IMemoryPoolFeature>() is { } pool ? new(pool.MemoryPool, connection) : null;
        connection.Buffers = buffers;
        context.Features.Set<IMemoryPoolFeature>(buffers);
        context.Features.Set(connection);
        lock (_gate)
            _connections.Add(connection);
        try
        {
            Limiter.Add(connection);
            await next(context);
        }
        finally
        {
            connection.HandshakeEnded.TrySetResult();
            Remove(connection);
        }
    }

    /// <summary>Succeeds for a message of any size if no other memory is reserved.</summary>
    public bool TryReserve(long bytes)
    {
        long heldBytes = Interlocked.Add(ref _reservedBytes, bytes);
        if (heldBytes <= limits.MaxTotalCallMemoryBytes || heldBytes == bytes)
            return true;
        Release(bytes);
        EvictForMemory();
        return false;
    }

    /// <summary>Waits for other calls to release memory if too little is free.</summary>
    /// <param name="retainedBytes">The bytes of the message that are in memory during the wait.</param>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED if not enough memory became free in time, or too much is waiting.</exception>
    public ValueTask ReserveAsync(CallMemoryTracker call, long bytes, long retainedBytes, CancellationToken cancellationToken) =>
        ReserveAsync(call, bytes, retainedBytes, ByteString.Empty, cancellationToken);

    /// <summary>Reserves memory for a message, of which other waiting calls may keep the part <paramref name="shared"/> too.</summary>
    public async ValueTask ReserveAsync(
        CallMemoryTracker call, long bytes, long retainedBytes, ByteString shared, CancellationToken cancellationToken)
    {
        if (TryReserve(bytes))
            return;
        long startedAt = NowTimestamp;
        call.IsWaitingForMemory = true;
        try
        {
            await _memoryWaiterLimiter.TrackAsync(retainedBytes, shared, async displaced =>
            {
                while (!TryReserve(bytes))
                {
                    if (displaced.IsCompleted || time.GetElapsedTime(startedAt) > MemoryWaitTimeout
                        || (IsMemoryExhausted && !call.ConnectionHasFewCalls))
                        throw MemoryExhaustedError();
                    await displaced.WaitAsync(MinEvictionInterval, time, cancellationToken)
                        .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                    cancellationToken.ThrowIfCancellationRequested();
                }
            });
        }
        finally
        {
            call.IsWaitingForMemory = false;
        }
    }

    /// <summary>
    /// Reserves memory for the growth of a request (see <see cref="RequestExpansionBudget"/>). A negative amount releases it.
    /// </summary>
    public bool TryReserveExpansion(long bytes)
    {
        if (Interlocked.Add(ref _requestExpansionBytes, bytes) <= limits.MaxTotalExpansionBytes || bytes <= 0)
        {
            ForceReserve(bytes);
            return true;
        }

        Interlocked.Add(ref _requestExpansionBytes, -bytes);
        EvictForMemory();
        return false;
    }

    /// <summary>Creates the error for a call that is refused, and records the shortage.</summary>
    public RpcException MemoryExhaustedError()
    {
        Volatile.Write(ref _lastShortageAt, NowTimestamp);
        return new ServerError(
            ErrorKind.ResourceExhausted,
            $"the node is too busy to accept the request: calls in progress use {ReservedBytes} bytes of memory, "
                + $"and limits.max-call-bytes is {limits.MaxTotalCallMemoryBytes}; nothing was written; try again later")
            .ToRpcException();
    }

    /// <summary>Call this after a connection has taken counted memory, so that a search for a victim examines it.</summary>
    public void AddMemoryHolder(ClientConnection connection)
    {
        if (connection.IsMemoryHolder)
            return;
        lock (_gate)
        {
            if (!connection.IsMemoryHolder && _connections.Contains(connection))
                _memoryHolders.AddLast(connection.MemoryHolderNode ??= new(connection));
            connection.IsMemoryHolder = true;
        }
    }

    public void ForceReserve(long bytes) => Interlocked.Add(ref _reservedBytes, bytes);

    public void Release(long bytes) => Interlocked.Add(ref _reservedBytes, -bytes);

    /// <summary>Records a change of <see cref="ConnectionBufferPool"/>. Closes connections if far more is buffered than reserved.</summary>
    public void AddBufferedBytes(long bytes)
    {
        Interlocked.Add(ref _transportBufferBytes, bytes);
        if (bytes > 0 && IsOverHardBufferLimit && Interlocked.Exchange(ref _isShedding, 1) == 0)
            EvictForBufferMemory();
    }

    public bool IsOverSoftBufferLimit => Volatile.Read(ref _transportBufferBytes) > limits.MaxTotalCallMemoryBytes / 8;

    private bool IsOverHardBufferLimit => Volatile.Read(ref _transportBufferBytes) > ReservedBytes + (2 * limits.MaxWaitingBytes);

    private void EvictForBufferMemory()
    {
        ClientConnection? victim;
        lock (_gate)
        {
            victim = GetMemoryHolders()
                .MaxBy(connection => connection.Buffers?.RentedBytes - connection.GetBytesHeldLongerThan(TimeSpan.Zero, time));
            if (victim is { IsEvicted: false })
                Evict(victim, victim.Buffers!.RentedBytes);
        }

        victim?.Buffers!.Dispose();
        Volatile.Write(ref _isShedding, 0);
        // Abort on another thread, because the caller holds locks of the web server.
        ThreadPool.QueueUserWorkItem(static target => target?.Abort("it had the most unread bytes while memory was low"), victim, true);
    }

    private void Evict(ClientConnection connection, long heldBytes)
    {
        connection.IsEvicted = true;
        Volatile.Write(ref _lastShortageAt, NowTimestamp);
        if (_evictionLog.ShouldLog(out int closed))
            LogClosed(closed, connection.RemoteAddress, heldBytes, limits.MaxTotalCallMemoryBytes);
    }

    private void Remove(ClientConnection connection)
    {
        Limiter.Remove(connection);
        lock (_gate)
        {
            _connections.Remove(connection);
            if (connection.MemoryHolderNode is { List: not null } node)
                _memoryHolders.Remove(node);
        }
    }

    /// <summary>Returns the connections that hold counted memory, and forgets those that no longer do. Hold the lock.</summary>
    private LinkedList<ClientConnection> GetMemoryHolders()
    {
        foreach (ClientConnection connection in _memoryHolders.ToArray())
        {
            // Clear the flag first. A call that takes memory now is then either seen here, or adds its connection again.
            connection.IsMemoryHolder = false;
            Interlocked.MemoryBarrier();
            if (connection.ReservedBytes > 0 || connection.Buffers is { HasCountedBytes: true })
                connection.IsMemoryHolder = true;
            else
                _memoryHolders.Remove(connection.MemoryHolderNode!);
        }

        return _memoryHolders;
    }

    /// <summary>
    /// Closes the connection that holds the most memory, counting only memory held for more than a second. Does nothing if the connections
    /// that are already closing will free enough.
    /// </summary>
    private void EvictForMemory()
    {
        ClientConnection? victim = null;
        long victimBytes = 0;
        long largestBytes = 0;
        lock (_gate)
        {
            if (_lastEvictionScanAt != 0 && time.GetElapsedTime(_lastEvictionScanAt) < MinEvictionInterval)
                return;
            _lastEvictionScanAt = NowTimestamp;
            long remainingBytes = ReservedBytes;
            foreach (ClientConnection connection in GetMemoryHolders())
            {
                long heldBytes = connection.GetBytesHeldLongerThan(connection.IsEvicted ? TimeSpan.Zero : MemoryHoldTimeout, time);
                if (connection.IsEvicted)
                {
                    remainingBytes -= heldBytes;
                    continue;
                }

                if (heldBytes > victimBytes)
                    (victim, victimBytes) = (connection, heldBytes);
                largestBytes = Math.Max(largestBytes, connection.GetBytesHeldLongerThan(TimeSpan.Zero, time));
            }

            // Spare `victim` if it is not the main cause: another connection holds over twice as much memory, though not yet for a full
            // second. Also spare it if the connections that are already closing will bring memory use down to half the limit.
            if (victim is null || victimBytes < largestBytes / 2 || remainingBytes <= limits.MaxTotalCallMemoryBytes / 2)
                return;
            Evict(victim, victimBytes);
        }

        victim.Abort("it used the most memory for more than a second while other connections needed it");
    }

    [LoggerMessage(
        LogLevel.Warning,
        "Connections closed to free memory: {Closed}. The last one, from {Remote}, held {Held} bytes. "
        + "limits.max-call-bytes is {Limit}.")]
    private partial void LogClosed(int closed, string remote, long held, long limit);
}
