using System.Net;
using System.Security.Cryptography.X509Certificates;
using Grpc.Core;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Connections.Features;
using Regatta.Api.Messages;
using Regatta.Security.Connections;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>
/// Tracks one client connection: its calls, and its share of the listening port's memory budget. When that share is used up, reads wait
/// until the client has received earlier replies, so a slow client delays only itself. Thread-safe.
/// </summary>
internal sealed class ClientConnection(ClientConnections manager, ConnectionContext context)
{
    /// <summary>A connection's replies can use the port's memory budget divided by this, and so can its pending calls.</summary>
    public const int PortMemoryShareDivisor = 8;

    /// <summary>How long a client has to react to a graceful close (GOAWAY) before its connection is dropped.</summary>
    public static readonly TimeSpan GracefulCloseTimeout = TimeSpan.FromSeconds(1);

    // One connection's requests can use the port's memory budget divided by this. Requests beyond that are refused, not delayed.
    private const int RequestMemoryShareDivisor = 4;

    private const int FewCallsThreshold = 8;

    // The memory budgeted for a connection covers this many pending calls: enough for a watch stream and a stream of lease renewals.
    private const int MaxCoveredCalls = 2;

    private readonly Lock _gate = new();
    private readonly HashSet<CallMemoryTracker> _pendingCalls = [];
    private readonly FloodLimiter.Account _healthChecks = new();
    private readonly FloodLimiter.Account _renewals = new();
    private int _coveredCallCount;
    private int _startingCallCount;
    private bool _mustRequeue;
    private volatile bool _isMemoryHolder;
    private long _lastCallAt;
    private bool _wasEverUsed;
    private Caller? _certificateCaller;

    public ClientConnections Owner => manager;

    /// <summary>Null if the transport has no pool of buffers.</summary>
    public ConnectionBufferPool? Buffers { get; set; }

    public ReadRateCounter StagedTableReadRate { get; } = new();

    public CancellationToken Closed => context.ConnectionClosed;

    public LargeReadLimiter.LargeReadPredictor ReadPredictor { get; } = new(manager.LargeReads);

    public ConnectionSlot Slot => field ??= new ConnectionSlot(this);

    /// <summary>The timestamp at which a call has last begun or ended.</summary>
    public long LastCallAt
    {
        get => Volatile.Read(ref _lastCallAt);
        set => Volatile.Write(ref _lastCallAt, value);
    }

    public string RemoteAddress => context.RemoteEndPoint?.ToString() ?? "an unknown address";

    /// <summary>The client's IP address, without its port.</summary>
    public string RemoteHost => (context.RemoteEndPoint as IPEndPoint)?.Address.ToString() ?? RemoteAddress;

    /// <summary>The connection is being closed to free memory. Set by <see cref="ClientConnections"/>.</summary>
    public bool IsEvicted { get; set; }

    /// <summary>Whether a search for memory examines this connection. Maintained by <see cref="ClientConnections"/>.</summary>
    public bool IsMemoryHolder
    {
        get => _isMemoryHolder;
        set => _isMemoryHolder = value;
    }

    /// <inheritdoc cref="IsMemoryHolder"/>
    public LinkedListNode<ClientConnection>? MemoryHolderNode { get; set; }

    public bool IsAborted { get; private set; }

    /// <summary>Completes when the TLS handshake has succeeded, or the connection has ended.</summary>
    public TaskCompletionSource HandshakeEnded { get; } = new();

    public long ReservedBytes
    {
        get
        {
            lock (_gate)
                return _pendingCalls.Sum(static call => call.ReservedBytes);
        }
    }

    /// <summary>Memory for requests that are being received and served.</summary>
    public ByteBudget RequestMemory { get; } = new(manager.Limits.MaxTotalCallMemoryBytes / RequestMemoryShareDivisor);

    /// <summary>Memory for replies that the client has not received yet.</summary>
    public ByteBudget ReplyMemory { get; } = new(manager.Limits.MaxTotalCallMemoryBytes / PortMemoryShareDivisor);

    /// <summary>The memory of all pending calls, including those that the port's budget does not count.</summary>
    public long CallBytes
    {
        get
        {
            lock (_gate)
                return ReservedBytes + (_coveredCallCount * CallMemoryTracker.MinChargeBytes);
        }
    }

    /// <summary>
    /// Whether the connection has too few calls to be the cause of a memory shortage. If so, it is allowed another call even when the
    /// port's memory is used up.
    /// </summary>
    public bool HasFewCalls
    {
        get
        {
            lock (_gate)
                return _pendingCalls.Count < FewCallsThreshold;
        }
    }

    /// <summary>Whether a call runs that has not waited for anything yet, and so is not among the pending calls.</summary>
    public bool HasStartingCalls => Volatile.Read(ref _startingCallCount) > 0;

    public void MarkUsed() => _wasEverUsed = true;

    /// <summary>Call this before each health check.</summary>
    public Task WaitForHealthCheckAsync(CancellationToken cancellationToken)
    {
        MarkUsed();
        return manager.HealthChecks.WaitForCallAsync(_healthChecks, cancellationToken);
    }

    /// <summary>Call this before each call that renews leases. Strangers are about to be refused, and must not take a share.</summary>
    public Task WaitForRenewalCallAsync(CancellationToken cancellationToken) =>
        Slot.State == ConnectionState.Admitted ? manager.Renewals.WaitForCallAsync(_renewals, cancellationToken) : Task.CompletedTask;

    /// <summary>Call this for each message of a stream of renewals.</summary>
    public Task WaitForRenewalMessageAsync(CancellationToken cancellationToken) =>
        Slot.State == ConnectionState.Admitted ? manager.Renewals.WaitForMessageAsync(_renewals, cancellationToken) : Task.CompletedTask;

    public void OnCallStarting() => Interlocked.Increment(ref _startingCallCount);

    /// <summary>Call this when the call has ended, or after <see cref="Add"/>.</summary>
    public void OnCallStarted() => Interlocked.Decrement(ref _startingCallCount);

    /// <returns>Whether the connection's own memory covers the call's fixed overhead.</returns>
    public bool Add(CallMemoryTracker call)
    {
        lock (_gate)
        {
            _pendingCalls.Add(call);
            if (_coveredCallCount == MaxCoveredCalls)
                return false;
            _coveredCallCount++;
            return true;
        }
    }

    /// <param name="isCovered">What <see cref="Add"/> has returned.</param>
    public void Remove(CallMemoryTracker call, bool isCovered)
    {
        lock (_gate)
        {
            _pendingCalls.Remove(call);
            if (isCovered)
                _coveredCallCount--;
            if (_pendingCalls.Count > 0)
                return;
            LastCallAt = manager.NowTimestamp;
            if (!_mustRequeue)
                return;
            _mustRequeue = false;
        }

        manager.Limiter.Requeue(this);
    }

    /// <summary>Makes the end of the last pending call invoke <see cref="ConnectionLimiter.Requeue"/>.</summary>
    /// <returns>False if no call is pending.</returns>
    public bool TryRequeueAfterLastCall()
    {
        lock (_gate)
        {
            _mustRequeue = _pendingCalls.Count > 0;
            return _mustRequeue;
        }
    }

    /// <summary>
    /// Returns the total bytes held by calls whose memory reservation has not changed for at least <paramref name="age"/>. Excludes calls
    /// that are waiting for other connections to free memory.
    /// </summary>
    public long GetBytesHeldLongerThan(TimeSpan age, TimeProvider time)
    {
        lock (_gate)
            return _pendingCalls.Sum(
                call => !call.IsWaitingForMemory && time.GetElapsedTime(call.ReservationChangedAt) >= age ? call.ReservedBytes : 0);
    }

    /// <summary>Reserves in both the given budget of this connection and the port's budget, or in neither.</summary>
    public bool TryReserve(ByteBudget budget, long bytes)
    {
        if (!budget.TryReserve(bytes))
            return false;
        if (manager.TryReserve(bytes))
            return true;
        budget.Release(bytes);
        return false;
    }

    /// <summary>Reserves memory for a message, waiting first for room in the connection's budget and then in the port's.</summary>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED: other connections use all memory.</exception>
    public async ValueTask ReserveAsync(CallMemoryTracker call, ByteBudget budget, long bytes, CancellationToken cancellationToken)
    {
        await budget.ReserveAsync(bytes, cancellationToken);
        try
        {
            await manager.ReserveAsync(call, bytes, retainedBytes: 0, cancellationToken);
        }
        catch
        {
            budget.Release(bytes);
            throw;
        }
    }

    /// <summary>
    /// Reserves memory for an incoming request. Waits if the port's budget is exhausted, but fails immediately if the connection's is.
    /// Waiting for the connection's budget could deadlock: this request's unread bytes would fill the flow-control window, so the requests
    /// that hold the budget could never finish arriving.
    /// </summary>
    /// <exception cref="RpcException">
    /// RESOURCE_EXHAUSTED if the connection's budget is exhausted, or the port cannot provide the memory in time.
    /// </exception>
    public async ValueTask ReserveRequestAsync(CallMemoryTracker call, long bytes, CancellationToken cancellationToken)
    {
        if (!RequestMemory.TryReserve(bytes))
        {
            throw new ServerError(
                ErrorKind.ResourceExhausted,
                $"the request needs {bytes} bytes, but requests in progress already use {RequestMemory.ReservedBytes} of this connection's "
                    + $"{manager.Limits.MaxTotalCallMemoryBytes / RequestMemoryShareDivisor} bytes; nothing was written; "
                    + "send fewer large requests at a time").ToRpcException();
        }

        try
        {
            await manager.ReserveAsync(call, bytes, retainedBytes: Math.Min(bytes, ListenerLimits.StreamWindowBytes), cancellationToken);
        }
        catch
        {
            RequestMemory.Release(bytes);
            throw;
        }
    }

    /// <summary>Cached, because a connection's certificate never changes.</summary>
    public Caller GetCertificateCaller(X509Certificate2? certificate) =>
        _certificateCaller ??= certificate is null ? Caller.Anonymous : Caller.FromCertificate(certificate);

    public Caller GetCertificateSite(X509Certificate2? certificate) => _certificateCaller ??= Caller.FromSiteCertificate(certificate);

    /// <summary>Closes the connection gracefully, giving calls in flight a short time to finish.</summary>
    public void Close(string reason, TimeProvider time)
    {
        if (!_wasEverUsed || context.Features.Get<IConnectionLifetimeNotificationFeature>() is not { } lifetime)
        {
            Abort(reason);
            return;
        }

        lifetime.RequestClose();
        ITimer? timer = null;
        timer = time.CreateTimer(
            _ =>
            {
                Abort(reason);
                timer?.Dispose();
            },
            null,
            GracefulCloseTimeout,
            Timeout.InfiniteTimeSpan);
    }

    public void Abort(string reason)
    {
        IsAborted = true;
        context.Abort(new ConnectionAbortedException("the connection was closed: " + reason));
    }
}
