using System.Buffers;
using System.IO.Pipelines;
using System.Net;

namespace Regatta.Transport;

/// <summary>
/// Runs the read, write and keepalive loops of an established connection to another node. Any thread may send RPCs or call
/// <see cref="Close"/>.
/// </summary>
internal sealed class PeerConnection : IDisposable
{
    private const int UnflushedBytes = 256 << 10;

    // How long pending calls get to finish once the peer's certificate is no longer trusted. New calls, including Raft heartbeats, are
    // refused during this time, so it must be shorter than an election timeout.
    private static readonly TimeSpan DrainTime = TimeSpan.FromMilliseconds(500);

    private readonly PeerSocket _socket;
    private readonly PeerNetworkOptions _options;
    private readonly TimeProvider _time;
    private readonly Outbox _outbox;
    private readonly Inbox _inbox;
    private readonly CloneCheck _clones;
    private readonly PeriodicTimer _listening;
    private readonly CancellationTokenSource _down = new();
    private readonly TaskCompletionSource _closed = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private string? _reason;
    private long _heard;

    public PeerConnection(
        PeerSocket socket, long peer, PeerNetworkOptions options, IPeerHandler handler, IncomingCallCount served,
        ConnectionLog journal, TimeProvider time)
    {
        (_socket, _options, _time) = (socket, options, time);
        _heard = time.GetTimestamp();
        _listening = new PeriodicTimer(options.PingAfter, time);
        _outbox = new Outbox(peer, options);
        _clones = new CloneCheck(peer, socket.RemoteEndPoint, _outbox, _closed.Task, time);
        RequestServer server = new(peer, options, handler, _outbox, served, journal, _down.Token);
        _inbox = new Inbox(options, _outbox, server, _clones.OnPong);
    }

    public Outbox Outbox => _outbox;

    /// <summary>Time since the last received bytes.</summary>
    public TimeSpan TimeSinceLastMessage => _time.GetElapsedTime(Volatile.Read(ref _heard));

    /// <inheritdoc cref="CloneCheck.Finding"/>
    public string? CloneFinding => _clones.Finding;

    /// <inheritdoc cref="CloneCheck.ObjectionAsync"/>
    /// <remarks>A working connection is silent for at most two ping intervals, so after three it needs no check.</remarks>
    public Task<string?> ObjectionAsync(EndPoint? dialler, CancellationToken cancellationToken) =>
        TimeSinceLastMessage < 3 * _options.PingAfter ? _clones.ObjectionAsync(dialler, cancellationToken) : Task.FromResult<string?>(null);

    /// <summary>Fails all RPCs in flight and signals <see cref="RunAsync"/> to close the socket. Closing again has no effect.</summary>
    public void Close(string reason)
    {
        if (Interlocked.CompareExchange(ref _reason, reason, null) is not null)
            return;
        _outbox.Close(reason);
        _closed.TrySetResult();
    }

    /// <summary>
    /// Runs the connection until it is closed and its loops have ended. Handlers of incoming requests are then cancelled, but not awaited.
    /// </summary>
    /// <param name="untrusted">
    /// Completes when the peer's certificate is no longer trusted. Null if the connection has no TLS.
    /// </param>
    /// <returns>The reason why the connection ended.</returns>
    public async Task<string> RunAsync(Task? untrusted, CancellationToken stopping)
    {
        await using CancellationTokenRegistration stop = stopping.UnsafeRegister(_ => Close("this node is stopping"), null);
        Task work = Task.WhenAll(WatchAsync(WriteAsync), WatchAsync(ReadAsync), WatchAsync(KeepAliveAsync),
            untrusted is null ? Task.CompletedTask : WatchAsync(() => DrainAsync(untrusted)));
        await _closed.Task.ConfigureAwait(false);
        await _down.CancelAsync().ConfigureAwait(false);
        _socket.Dispose();
        await work.ConfigureAwait(false);
        return _reason!;
    }

    public void Dispose()
    {
        _inbox.Dispose();
        _listening.Dispose();
        _down.Dispose();
    }

    /// <summary>Runs one of the connection's loops, and closes the connection when that loop ends for any reason.</summary>
    private async Task WatchAsync(Func<Task<string>> loop)
    {
        try
        {
            Task<string> running = Task.Run(loop);
            await ((Task)running).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            // Switch to the thread pool before closing. The write loop can run inline on a thread that called Outbox.Post, and that thread
            // must not tear down the connection.
            Close(await running.ConfigureAwait(ConfigureAwaitOptions.ForceYielding));
        }
        catch (OperationCanceledException) when (_down.IsCancellationRequested)
        {
            // The loop was cancelled because the connection is already closed.
        }
        catch (Exception e)
        {
            Close(e.Message);
        }
    }

    /// <summary>
    /// The write loop. It runs on the thread pool, except that when <see cref="Outbox.Post"/> wakes it, the first flush runs on the posting
    /// thread.
    /// </summary>
    private async Task<string> WriteAsync()
    {
        PipeWriter output = _socket.Output;
        while (true)
        {
            Task<bool>? ready = null;
            while (output.UnflushedBytes <= UnflushedBytes && _outbox.TryWrite(output, out int bytes, out ready))
            {
                TransportMetrics.PeerFrames.Add(1);
                TransportMetrics.PeerBytes.Add(bytes);
            }

            if (output.UnflushedBytes > 0)
            {
                TransportMetrics.PeerFlushes.Add(1);
                await output.FlushAsync().ConfigureAwait(false);
            }

            if (ready is not { IsCompleted: false } || !await ready.WaitAsync(_down.Token).ConfigureAwait(false))
                await Task.CompletedTask.ConfigureAwait(ConfigureAwaitOptions.ForceYielding);
        }
    }

    private async Task<string> ReadAsync()
    {
        PipeReader input = _socket.Input;
        while (true)
        {
            ReadResult result = await input.ReadAsync().ConfigureAwait(false);
            Volatile.Write(ref _heard, _time.GetTimestamp());
            ReadOnlySequence<byte> buffer = result.Buffer;
            while (Frame.TryRead(ref buffer, _options.FrameBytes, out Frame frame, out ReadOnlySequence<byte> body))
                _inbox.Take(frame, body);
            bool isCut = !buffer.IsEmpty;
            input.AdvanceTo(buffer.Start, buffer.End);
            if (result.IsCompleted)
                return isCut ? "the connection ended in the middle of a frame" : "the other side closed the connection";
        }
    }

    /// <summary>
    /// Ends the connection once the peer is no longer trusted. Pending calls in both directions first get time to finish, so that
    /// replacing a CA does not leave writes with an unknown outcome.
    /// </summary>
    private async Task<string> DrainAsync(Task untrusted)
    {
        const string Reason = "its certificate was revoked, or its CA is no longer trusted";
        await untrusted.WaitAsync(_down.Token).ConfigureAwait(false);
        _outbox.RefuseCalls(Reason);
        _outbox.Reply(FrameKind.Closing, group: 0, id: 0, method: 0, body: default);
        await Task.Delay(DrainTime, _time, _down.Token).ConfigureAwait(false);
        return Reason;
    }

    private async Task<string> KeepAliveAsync()
    {
        while (true)
        {
            await _listening.WaitForNextTickAsync(_down.Token).ConfigureAwait(false);
            TimeSpan silence = TimeSinceLastMessage;
            if (silence >= _options.PeerTimeout)
                return $"no message for {silence.TotalSeconds:0.#} s";
            if (silence >= _options.PingAfter)
                _outbox.KeepAlive(FrameKind.Ping);
        }
    }
}
