using System.Security.Cryptography.X509Certificates;
using Grpc.Core;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Connections.Features;
using Regatta.Api.Messages;
using Regatta.RaftLog.Log;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>
/// Tracks one client connection: its calls, and its share of the listening port's memory budget. When that share is used up, reads wait
/// until the client has received earlier replies, so a slow client delays only itself. Thread-safe.
/// </summary>
internal sealed class ClientConnection(ClientConnections all, ConnectionContext context)
{
    /// <summary>
    /// One connection can use 1/Share of the port's memory budget for its replies, and the same amount for its pending calls.
    /// </summary>
    public const int Share = 8;

    /// <summary>How long a client has to react to a graceful close (GOAWAY) before its connection is dropped.</summary>
    public static readonly TimeSpan CloseTime = TimeSpan.FromSeconds(1);

    // All connections to a listening port share a memory budget. One connection's requests can use 1/RequestShare of it. Requests beyond
    // that are refused, not delayed.
    private const int RequestShare = 4;

    private const int FewCalls = 8;

    private readonly Lock _gate = new();
    private readonly HashSet<CallMemory> _calls = [];
    private bool _isUsed = true;
    private bool _wasUsed;
    private Caller? _certified;

    public ClientConnections All => all;

    /// <summary>Null if the transport has no pool of buffers.</summary>
    public ConnectionBuffers? Buffers { get; init; }

    public ReadRate StagedReads { get; } = new();

    public CancellationToken Closed => context.ConnectionClosed;

    public LargeReads.OfConnection Reads { get; } = new(all.LargeReads);

    /// <summary>This connection's index in the list of open connections. Maintained by <see cref="ClientConnections"/>.</summary>
    public int Position { get; set; }

    public string Remote => context.RemoteEndPoint?.ToString() ?? "an unknown address";

    /// <summary>The connection is being closed. Set by <see cref="ClientConnections"/>.</summary>
    public bool IsClosing { get; set; }

    public bool IsAborted { get; private set; }

    /// <summary>Completes when the TLS handshake has succeeded, or the connection has ended.</summary>
    public TaskCompletionSource HandshakeEnded { get; } = new();

    /// <summary>The bytes that are charged to the connection's pending calls.</summary>
    public long Held
    {
        get
        {
            lock (_gate)
                return _calls.Sum(static call => call.Held);
        }
    }

    /// <summary>Memory for requests that are being received and served.</summary>
    public ByteBudget Requests { get; } = new(all.Limits.Bytes / RequestShare);

    /// <summary>Memory for replies that the client has not received yet.</summary>
    public ByteBudget Replies { get; } = new(all.Limits.Bytes / Share);

    /// <summary>Whether the connection has pending calls.</summary>
    public bool HasCalls
    {
        get
        {
            lock (_gate)
                return _calls.Count > 0;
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
                return _calls.Count < FewCalls;
        }
    }

    /// <summary>Records that a call has arrived.</summary>
    public void MarkUsed() => _isUsed = _wasUsed = true;

    /// <returns>Whether any call has arrived since this method was last called.</returns>
    public bool ClearUsed()
    {
        bool isUsed = _isUsed;
        _isUsed = false;
        return isUsed;
    }

    public void Add(CallMemory call)
    {
        lock (_gate)
            _calls.Add(call);
    }

    public void Remove(CallMemory call)
    {
        lock (_gate)
            _calls.Remove(call);
    }

    /// <summary>
    /// Returns the total bytes held by calls whose memory reservation has not changed for at least <paramref name="age"/>. Excludes calls
    /// that are waiting for other connections to free memory.
    /// </summary>
    public long HeldFor(TimeSpan age, TimeProvider time)
    {
        lock (_gate)
            return _calls.Sum(call => !call.WaitsForOthers && time.GetElapsedTime(call.Since) >= age ? call.Held : 0);
    }

    /// <summary>
    /// Tries to reserve memory in both the given budget of this connection and the port's overall budget. Returns false, and reserves
    /// nothing, if either has too little free.
    /// </summary>
    public bool TryTake(ByteBudget budget, long bytes)
    {
        if (!budget.TryTake(bytes))
            return false;
        if (all.TryTake(bytes))
            return true;
        budget.Release(bytes);
        return false;
    }

    /// <summary>Reserves memory for a message, waiting first for room in the connection's budget and then in the port's.</summary>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED: other connections use all memory.</exception>
    public async ValueTask TakeAsync(CallMemory call, ByteBudget budget, long bytes, CancellationToken cancellationToken)
    {
        await budget.TakeAsync(bytes, cancellationToken);
        try
        {
            await all.TakeAsync(call, bytes, kept: 0, cancellationToken);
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
    public async ValueTask TakeRequestAsync(CallMemory call, long bytes, CancellationToken cancellationToken)
    {
        if (!Requests.TryTake(bytes))
        {
            throw new ServerError(
                ErrorKind.ResourceExhausted,
                $"the request needs {bytes} bytes, but requests in progress already use {Requests.Taken} of this connection's "
                    + $"{all.Limits.Bytes / RequestShare} bytes; nothing was written; "
                    + "send fewer large requests at a time").ToRpcException();
        }

        try
        {
            await all.TakeAsync(call, bytes, kept: Math.Min(bytes, ConnectionLimits.StreamWindowBytes), cancellationToken);
        }
        catch
        {
            Requests.Release(bytes);
            throw;
        }
    }

    /// <summary>Returns the identity in the client's certificate. Cached, because a connection's certificate never changes.</summary>
    public Caller Certified(X509Certificate2? certificate) => _certified ??= certificate is null ? Caller.Unknown : Caller.Of(certificate);

    /// <summary>Returns the site identity in the client's certificate, for connections to the replication port.</summary>
    public Caller CertifiedSite(X509Certificate2? certificate) => _certified ??= Caller.OfSite(certificate);

    /// <summary>Closes the connection gracefully, giving calls in flight a short time to finish.</summary>
    public void Close(string reason, TimeProvider time)
    {
        if (!_wasUsed || context.Features.Get<IConnectionLifetimeNotificationFeature>() is not { } lifetime)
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
            CloseTime,
            Timeout.InfiniteTimeSpan);
    }

    /// <summary>Closes the connection and aborts its calls.</summary>
    public void Abort(string reason)
    {
        IsAborted = true;
        context.Abort(new ConnectionAbortedException("the connection was closed: " + reason));
    }
}
