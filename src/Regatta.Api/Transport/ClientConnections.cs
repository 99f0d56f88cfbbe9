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
/// Limits how many connections a port accepts and how much memory their calls use, so that no client can starve the others. Thread-safe.
/// </summary>
/// <remarks>
/// At the connection limit, it closes a connection that was not used recently. At the memory limit, it closes the connection that holds the
/// most memory, counting only memory held for more than a second.
/// </remarks>
internal sealed partial class ClientConnections(ConnectionLimits limits, TimeProvider time, ILogger<ClientConnections> logger)
{
    // When memory is low, we may close a connection if one of its calls has held memory for this long. On a usable network link, a message
    // never stalls for this long.
    private static readonly TimeSpan Patience = TimeSpan.FromSeconds(1);

    // The maximum time that a call waits for memory. We free memory by closing connections one at a time, so this must be long enough to
    // close many.
    private static readonly TimeSpan LongestWait = 5 * Patience;

    // When memory is low, we look for a connection to close at most this often. The pause gives the connections that we have already closed
    // time to release their memory.
    private static readonly TimeSpan SearchInterval = TimeSpan.FromMilliseconds(50);

    private static readonly TimeSpan LogInterval = TimeSpan.FromSeconds(10);

    // The maximum number of connections to examine when looking for one to evict in favor of a new connection.
    private const int MostLookedAt = 1000;

    private readonly Lock _gate = new();
    private readonly List<ClientConnection> _open = [];
    private readonly WaitingMessages _waiting = new(limits.WaitingBytes);
    private int _closing;
    private int _hand;
    private long _held;
    private long _growth;
    private long _buffered;
    private int _isShedding;
    private long _searched;
    private long _logged;
    private int _closed;

    public ConnectionLimits Limits => limits;

    public TimeProvider Time => time;

    public LargeReads LargeReads { get; } = new(time);

    public StrangerCalls Strangers { get; } = new(limits.StrangerBytes / CallMemory.Least);

    public HeapMonitor? Heap { get; init; }

    public HandshakeLimit Handshakes { get; } = new(limits.Handshakes, time);

    public IReadOnlyList<ClientConnection> Open
    {
        get
        {
            lock (_gate)
                return [.. _open];
        }
    }

    /// <summary>The number of open connections.</summary>
    public int Count
    {
        get
        {
            lock (_gate)
                return _open.Count;
        }
    }

    /// <summary>The bytes currently held by the port's calls and their messages.</summary>
    public long Held => Volatile.Read(ref _held);

    public long Now => time.GetTimestamp();

    /// <summary>
    /// Whether memory use is so far over the limit that there is no room even for a small call. If so, reading this property also tries to
    /// free memory by closing a connection.
    /// </summary>
    public bool IsFull
    {
        get
        {
            if (Held <= limits.Bytes + (limits.Bytes / 2))
                return false;
            MakeRoom();
            return true;
        }
    }

    /// <summary>Serves a connection until it ends.</summary>
    public async Task ServeAsync(ConnectionContext context, ConnectionDelegate next)
    {
        using ConnectionBuffers? buffers = context.Features.Get<IMemoryPoolFeature>() is { } shared ? new(shared.MemoryPool, this) : null;
        context.Features.Set<IMemoryPoolFeature>(buffers);
        ClientConnection connection = new(this, context) { Buffers = buffers };
        context.Features.Set(connection);
        if (!TryAdd(connection))
        {
            context.Abort(new ConnectionAbortedException("the port has reached its connection limit"));
            return;
        }

        try
        {
            await next(context);
        }
        finally
        {
            connection.HandshakeEnded.TrySetResult();
            Remove(connection);
        }
    }

    /// <summary>
    /// Tries to reserve memory for a large message. Returns false if that would exceed the limit. If no other memory is reserved, it
    /// succeeds for a message of any size.
    /// </summary>
    public bool TryTake(long bytes)
    {
        long held = Interlocked.Add(ref _held, bytes);
        if (held <= limits.Bytes || held == bytes)
            return true;
        Release(bytes);
        MakeRoom();
        return false;
    }

    /// <summary>Reserves memory for a large message. If there is not enough, waits for other calls to release theirs.</summary>
    /// <param name="kept">The bytes of the message that are in memory during the wait.</param>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED if not enough memory became free in time, or too much is waiting.</exception>
    public ValueTask TakeAsync(CallMemory call, long bytes, long kept, CancellationToken cancellationToken) =>
        TakeAsync(call, bytes, kept, ByteString.Empty, cancellationToken);

    /// <summary>Reserves memory for a message, of which other waiting calls may keep the part <paramref name="shared"/> too.</summary>
    public async ValueTask TakeAsync(CallMemory call, long bytes, long kept, ByteString shared, CancellationToken cancellationToken)
    {
        if (TryTake(bytes))
            return;
        long began = Now;
        call.WaitsForOthers = true;
        try
        {
            await _waiting.TrackAsync(kept, shared, async displaced =>
            {
                while (!TryTake(bytes))
                {
                    if (displaced.IsCompleted || time.GetElapsedTime(began) > LongestWait || (IsFull && !call.IsOneOfFew))
                        throw Full();
                    await displaced.WaitAsync(SearchInterval, time, cancellationToken)
                        .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                    cancellationToken.ThrowIfCancellationRequested();
                }
            });
        }
        finally
        {
            call.WaitsForOthers = false;
        }
    }

    /// <summary>Reserves memory for the growth of a request (see <see cref="RequestBudget"/>). A negative amount releases it.</summary>
    public bool TryGrow(long bytes)
    {
        if (Interlocked.Add(ref _growth, bytes) <= limits.TotalGrowth || bytes <= 0)
        {
            Take(bytes);
            return true;
        }

        Interlocked.Add(ref _growth, -bytes);
        MakeRoom();
        return false;
    }

    /// <summary>Creates the error for a call that is refused for lack of memory.</summary>
    public RpcException Full() => new ServerError(
        ErrorKind.ResourceExhausted,
        $"the node is too busy to accept the request: calls in progress use {Held} bytes of memory, "
            + $"and limits.max-call-bytes is {limits.Bytes}; nothing was written; try again later")
        .ToRpcException();

    /// <summary>Reserves memory unconditionally, even if that exceeds the port's limit.</summary>
    public void Take(long bytes) => Interlocked.Add(ref _held, bytes);

    public void Release(long bytes) => Interlocked.Add(ref _held, -bytes);

    /// <summary>Records a change of <see cref="ConnectionBuffers"/>. Closes connections if far more is buffered than reserved.</summary>
    public void CountBuffers(long bytes)
    {
        Interlocked.Add(ref _buffered, bytes);
        if (bytes > 0 && HasTooManyBuffers && Interlocked.Exchange(ref _isShedding, 1) == 0)
            ShedBuffers();
    }

    public bool HasManyBuffers => Volatile.Read(ref _buffered) > limits.Bytes / 8;

    private bool HasTooManyBuffers => Volatile.Read(ref _buffered) > Held + (2 * limits.WaitingBytes);

    private void ShedBuffers()
    {
        ClientConnection? worst;
        lock (_gate)
        {
            worst = _open.MaxBy(one => one.Buffers?.Bytes - one.HeldFor(TimeSpan.Zero, time));
            if (worst is { IsClosing: false })
                Evict(worst, worst.Buffers!.Bytes);
        }

        worst?.Buffers!.Dispose();
        Volatile.Write(ref _isShedding, 0);
        // Abort on another thread, because the caller holds locks of the web server.
        ThreadPool.QueueUserWorkItem(static one => one?.Abort("it had the most unread bytes while memory was low"), worst, true);
    }

    private void Evict(ClientConnection connection, long held)
    {
        BeginClosing(connection);
        _closed++;
        if (_logged != 0 && time.GetElapsedTime(_logged) <= LogInterval)
            return;
        LogClosed(_closed, connection.Remote, held, limits.Bytes);
        (_logged, _closed) = (Now, 0);
    }

    private bool TryAdd(ClientConnection connection)
    {
        ClientConnection? replaced = null;
        lock (_gate)
        {
            if (_open.Count - _closing >= limits.Connections)
            {
                replaced = _closing < limits.Connections ? LeastUsed() : null;
                if (replaced is null)
                    return false;
                BeginClosing(replaced);
            }

            connection.Position = _open.Count;
            _open.Add(connection);
        }

        replaced?.Close("it was idle, and the port has reached its connection limit", time);
        return true;
    }

    private void Remove(ClientConnection connection)
    {
        lock (_gate)
        {
            if (connection.IsClosing)
                _closing--;
            ClientConnection last = _open[^1];
            _open[connection.Position] = last;
            last.Position = connection.Position;
            _open.RemoveAt(_open.Count - 1);
        }
    }

    private void BeginClosing(ClientConnection connection)
    {
        connection.IsClosing = true;
        _closing++;
    }

    /// <summary>
    /// Picks a connection to evict, using the clock (second-chance) algorithm. Looks for one that has been unused since it was last
    /// examined, and prefers one with no pending calls.
    /// </summary>
    private ClientConnection? LeastUsed()
    {
        ClientConnection? withCalls = null;
        for (int looked = 0; looked < Math.Min(2 * _open.Count, MostLookedAt); looked++)
        {
            _hand = (_hand + 1) % _open.Count;
            ClientConnection next = _open[_hand];
            if (next.IsClosing || next.ClearUsed())
                continue;
            if (!next.HasCalls)
                return next;
            withCalls ??= next;
        }

        return withCalls;
    }

    /// <summary>
    /// Closes the connection that holds the most memory, counting only memory held for more than a second. Does nothing if the connections
    /// that are already closing will free enough.
    /// </summary>
    private void MakeRoom()
    {
        ClientConnection? worst = null;
        long most = 0;
        long largest = 0;
        lock (_gate)
        {
            if (_searched != 0 && time.GetElapsedTime(_searched) < SearchInterval)
                return;
            _searched = Now;
            long left = Held;
            foreach (ClientConnection connection in _open)
            {
                long held = connection.HeldFor(connection.IsClosing ? TimeSpan.Zero : Patience, time);
                if (connection.IsClosing)
                {
                    left -= held;
                    continue;
                }

                if (held > most)
                    (worst, most) = (connection, held);
                largest = Math.Max(largest, connection.HeldFor(TimeSpan.Zero, time));
            }

            // Spare `worst` if it is not the main cause: another connection holds over twice as much memory, though not yet for a full
            // second. Also spare it if the connections that are already closing will bring memory use down to half the limit.
            if (worst is null || most < largest / 2 || left <= limits.Bytes / 2)
                return;
            Evict(worst, most);
        }

        worst.Abort("it used the most memory for more than a second while other connections needed it");
    }

    [LoggerMessage(
        LogLevel.Warning,
        "Connections closed to free memory: {Closed}. The last one, from {Remote}, held {Held} bytes. "
        + "limits.max-call-bytes is {Limit}.")]
    private partial void LogClosed(int closed, string remote, long held, long limit);
}
