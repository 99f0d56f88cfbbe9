using Grpc.Core;
using Microsoft.AspNetCore.Connections;
using Microsoft.Extensions.Logging;
using Regatta.Api.Messages;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>
/// Limits the number of connections of a port and the memory of their calls, so that no client can starve the others. At the connection
/// limit, it closes a connection that was not used recently. At the memory limit, it closes the connection that has held the most memory
/// for more than a second. Thread-safe.
/// </summary>
internal sealed partial class ClientConnections(ConnectionLimits limits, TimeProvider time, ILogger<ClientConnections> logger)
{
    // On any usable link a message makes progress within this time.
    private static readonly TimeSpan Patience = TimeSpan.FromSeconds(1);

    // Long enough to close many connections that hold memory, one after the other.
    private static readonly TimeSpan LongestWait = 5 * Patience;

    // Gives closed connections time to release their memory.
    private static readonly TimeSpan SearchInterval = TimeSpan.FromMilliseconds(50);

    private static readonly TimeSpan LogInterval = TimeSpan.FromSeconds(10);

    // Connections to examine, at most, to find one that a new one can replace.
    private const int MostLookedAt = 1000;

    private readonly Lock _gate = new();
    private readonly List<ClientConnection> _open = [];
    private int _closing;
    private int _hand;
    private long _held;
    private long _searched;
    private long _logged;
    private int _closed;

    public ConnectionLimits Limits => limits;

    public TimeProvider Time => time;

    public LargeReads LargeReads { get; } = new(time);

    /// <summary>Open connections.</summary>
    public int Count
    {
        get
        {
            lock (_gate)
                return _open.Count;
        }
    }

    /// <summary>Bytes that calls and their messages take.</summary>
    public long Held => Volatile.Read(ref _held);

    /// <summary>A timestamp.</summary>
    public long Now => time.GetTimestamp();

    /// <summary>No memory is left even for a small call.</summary>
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
        ClientConnection connection = new(this, context);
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
            Remove(connection);
        }
    }

    /// <summary>Reserves memory for a large message if there is enough. One that is alone always fits.</summary>
    public bool TryTake(long bytes)
    {
        long held = Interlocked.Add(ref _held, bytes);
        if (held <= limits.Bytes || held == bytes)
            return true;
        Release(bytes);
        MakeRoom();
        return false;
    }

    /// <summary>Reserves memory for a large message; waits until other calls have ended or were closed.</summary>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED: there was not enough for too long.</exception>
    public async ValueTask TakeAsync(CallMemory call, long bytes, CancellationToken cancellationToken)
    {
        if (TryTake(bytes))
            return;
        long began = Now;
        call.WaitsForOthers = true;
        try
        {
            while (!TryTake(bytes))
            {
                if (time.GetElapsedTime(began) > LongestWait || (IsFull && !call.IsOneOfFew))
                    throw Full();
                await Task.Delay(SearchInterval, time, cancellationToken);
            }
        }
        finally
        {
            call.WaitsForOthers = false;
        }
    }

    /// <summary>The error for a refused call.</summary>
    public RpcException Full() => new ServerError(
        ErrorKind.ResourceExhausted,
        $"the open calls use {Held} bytes of memory, and limits.max-call-bytes is {limits.Bytes}: nothing was written; try again later")
        .ToRpcException();

    /// <summary>Counts bytes without checking the limit.</summary>
    public void Take(long bytes) => Interlocked.Add(ref _held, bytes);

    public void Release(long bytes) => Interlocked.Add(ref _held, -bytes);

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

    /// <summary>Clock algorithm: the next connection that was not used since the last search, preferably one without calls.</summary>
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
    /// Closes the connection that has held the most memory for more than a second, unless those that are being closed release enough.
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

            // Another connection holds much more, but for less than a second: wait for it.
            if (worst is null || most < largest / 2 || left <= limits.Bytes / 2)
                return;
            BeginClosing(worst);
            _closed++;
            if (_logged == 0 || time.GetElapsedTime(_logged) > LogInterval)
            {
                LogClosed(_closed, worst.Remote, most, limits.Bytes);
                _logged = Now;
                _closed = 0;
            }
        }

        worst.Abort("it used the most memory for more than a second while other connections needed it");
    }

    [LoggerMessage(
        LogLevel.Warning,
        "Connections closed to free memory: {Closed}. The last one, from {Remote}, held {Held} bytes for more than a second. "
        + "limits.max-call-bytes is {Limit}.")]
    private partial void LogClosed(int closed, string remote, long held, long limit);
}
