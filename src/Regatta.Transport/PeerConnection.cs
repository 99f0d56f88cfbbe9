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
    private const int MaxUnflushedBytes = 256 << 10;

    // How long pending calls get to finish once the peer's certificate is no longer trusted. New calls, including Raft heartbeats, are
    // refused during this time, so it must be shorter than an election timeout.
    private static readonly TimeSpan UntrustedDrainTimeout = TimeSpan.FromMilliseconds(500);

    private readonly PeerSocket _socket;
    private readonly PeerNetworkOptions _options;
    private readonly TimeProvider _time;
    private readonly Outbox _outbox;
    private readonly Inbox _inbox;
    private readonly DuplicateNodeDetector _cloneCheck;
    private readonly PeriodicTimer _keepAliveTimer;
    private readonly CancellationTokenSource _closing = new();
    private readonly TaskCompletionSource _closed = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private string? _closeReason;
    private long _lastReceivedAt;

    public PeerConnection(
        PeerSocket socket, long peerId, PeerNetworkOptions options, IPeerHandler handler, ActiveCallTracker incomingCalls,
        ConnectionLog log, TimeProvider time)
    {
        (_socket, _options, _time) = (socket, options, time);
        _lastReceivedAt = time.GetTimestamp();
        _keepAliveTimer = new PeriodicTimer(options.PingInterval, time);
        _outbox = new Outbox(peerId, options);
        _cloneCheck = new DuplicateNodeDetector(peerId, socket.RemoteEndPoint, _outbox, _closed.Task, time);
        RequestServer server = new(peerId, options, handler, _outbox, incomingCalls, log, _closing.Token);
        _inbox = new Inbox(options, _outbox, server, _cloneCheck.OnPong);
    }

    public Outbox Outbox => _outbox;

    public TimeSpan TimeSinceLastMessage => _time.GetElapsedTime(Volatile.Read(ref _lastReceivedAt));

    /// <inheritdoc cref="DuplicateNodeDetector.Warning"/>
    public string? CloneWarning => _cloneCheck.Warning;

    /// <inheritdoc cref="DuplicateNodeDetector.GetRefusalReasonAsync"/>
    /// <remarks>A working connection is silent for at most two ping intervals, so after three it needs no check.</remarks>
    public Task<string?> GetRefusalReasonAsync(EndPoint? dialler, CancellationToken cancellationToken) =>
        TimeSinceLastMessage < 3 * _options.PingInterval
            ? _cloneCheck.GetRefusalReasonAsync(dialler, cancellationToken)
            : Task.FromResult<string?>(null);

    /// <summary>Fails all RPCs in flight and signals <see cref="RunAsync"/> to close the socket. Closing again has no effect.</summary>
    public void Close(string reason)
    {
        if (Interlocked.CompareExchange(ref _closeReason, reason, null) is not null)
            return;
        _outbox.Close(reason);
        _closed.TrySetResult();
    }

    /// <summary>
    /// Runs the connection until it is closed and its loops have ended. Handlers of incoming requests are then cancelled, but not awaited.
    /// </summary>
    /// <param name="trustLost">
    /// Completes when the peer's certificate is no longer trusted. Null if the connection has no TLS.
    /// </param>
    /// <returns>The reason why the connection ended.</returns>
    public async Task<string> RunAsync(Task? trustLost, CancellationToken stopping)
    {
        await using CancellationTokenRegistration registration = stopping.UnsafeRegister(_ => Close("this node is stopping"), null);
        Task loops = Task.WhenAll(RunLoopAsync(WriteLoopAsync), RunLoopAsync(ReadLoopAsync), RunLoopAsync(KeepAliveLoopAsync),
            trustLost is null ? Task.CompletedTask : RunLoopAsync(() => DrainAsync(trustLost)));
        await _closed.Task.ConfigureAwait(false);
        await _closing.CancelAsync().ConfigureAwait(false);
        _socket.Dispose();
        await loops.ConfigureAwait(false);
        return _closeReason!;
    }

    public void Dispose()
    {
        _inbox.Dispose();
        _keepAliveTimer.Dispose();
        _closing.Dispose();
    }

    /// <summary>Runs one of the connection's loops, and closes the connection when that loop ends for any reason.</summary>
    private async Task RunLoopAsync(Func<Task<string>> loop)
    {
        try
        {
            Task<string> running = Task.Run(loop);
            await ((Task)running).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            // Switch to the thread pool before closing. The write loop can run inline on a thread that called Outbox.Post, and that thread
            // must not tear down the connection.
            Close(await running.ConfigureAwait(ConfigureAwaitOptions.ForceYielding));
        }
        catch (OperationCanceledException) when (_closing.IsCancellationRequested)
        {
            // The loop was cancelled because the connection is already closed.
        }
        catch (Exception e)
        {
            Close(e.Message);
        }
    }

    /// <summary>
    /// Runs on the thread pool, except that when <see cref="Outbox.Post"/> wakes it, the first flush runs on the posting thread.
    /// </summary>
    private async Task<string> WriteLoopAsync()
    {
        PipeWriter output = _socket.Output;
        while (true)
        {
            Task<bool>? ready = null;
            while (output.UnflushedBytes <= MaxUnflushedBytes && _outbox.TryWrite(output, out int bytes, out ready))
            {
                TransportMetrics.PeerFrames.Add(1);
                TransportMetrics.PeerBytes.Add(bytes);
            }

            if (output.UnflushedBytes > 0)
            {
                TransportMetrics.PeerFlushes.Add(1);
                await output.FlushAsync().ConfigureAwait(false);
            }

            if (ready is not { IsCompleted: false } || !await ready.WaitAsync(_closing.Token).ConfigureAwait(false))
                await Task.CompletedTask.ConfigureAwait(ConfigureAwaitOptions.ForceYielding);
        }
    }

    private async Task<string> ReadLoopAsync()
    {
        PipeReader input = _socket.Input;
        while (true)
        {
            ReadResult result = await input.ReadAsync().ConfigureAwait(false);
            Volatile.Write(ref _lastReceivedAt, _time.GetTimestamp());
            ReadOnlySequence<byte> buffer = result.Buffer;
            while (Frame.TryRead(ref buffer, _options.MaxFrameBytes, out Frame frame, out ReadOnlySequence<byte> body))
                _inbox.Receive(frame, body);
            bool isTruncated = !buffer.IsEmpty;
            input.AdvanceTo(buffer.Start, buffer.End);
            if (result.IsCompleted)
                return isTruncated ? "the connection ended in the middle of a frame" : "the other side closed the connection";
        }
    }

    /// <summary>
    /// Ends the connection once the peer is no longer trusted. Pending calls in both directions first get time to finish, so that
    /// replacing a CA does not leave writes with an unknown outcome.
    /// </summary>
    private async Task<string> DrainAsync(Task trustLost)
    {
        const string Reason = "its certificate was revoked, or its CA is no longer trusted";
        await trustLost.WaitAsync(_closing.Token).ConfigureAwait(false);
        _outbox.RefuseCalls(Reason);
        _outbox.Reply(FrameKind.Closing, group: 0, id: 0, method: 0, body: default);
        await Task.Delay(UntrustedDrainTimeout, _time, _closing.Token).ConfigureAwait(false);
        return Reason;
    }

    private async Task<string> KeepAliveLoopAsync()
    {
        while (true)
        {
            await _keepAliveTimer.WaitForNextTickAsync(_closing.Token).ConfigureAwait(false);
            TimeSpan idleTime = TimeSinceLastMessage;
            if (idleTime >= _options.PeerSilenceTimeout)
                return $"no message for {idleTime.TotalSeconds:0.#} s";
            if (idleTime >= _options.PingInterval)
                _outbox.SendKeepAlive(FrameKind.Ping);
        }
    }
}
