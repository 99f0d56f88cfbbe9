using System.Buffers;
using System.Net;

namespace Regatta.Transport;

/// <summary>
/// Runs the read, write and keepalive loops of an established connection to another node. Any thread may send RPCs or call
/// <see cref="Close"/>.
/// </summary>
/// <remarks>
/// The read and write loops have their own threads, so that Raft's messages pass while clients' work fills the thread pool
/// (docs/design/limits.md#isolation-between-tables).
/// </remarks>
internal sealed class PeerConnection : IDisposable
{
    // The read buffer holds the largest frame and this much more.
    private const int ReadAheadBytes = 16 << 10;

    // How long pending calls get to finish once the peer's certificate is no longer trusted. New calls, including Raft heartbeats, are
    // refused during this time, so it must be shorter than an election timeout.
    private static readonly TimeSpan UntrustedDrainTimeout = TimeSpan.FromMilliseconds(500);

    private readonly PeerSocket _socket;
    private readonly PeerNetworkOptions _options;
    private readonly TimeProvider _time;
    private readonly Outbox _outbox;
    private readonly PeerWriter _writer;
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
        _writer = new PeerWriter(_outbox, socket);
        _outbox.Writer = _writer;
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
    public Task<string?> GetRefusalReasonAsync(EndPoint? dialler, CancellationToken cancellationToken)
    {
        if (TimeSinceLastMessage < 3 * _options.PingInterval)
            return _cloneCheck.GetRefusalReasonAsync(dialler, cancellationToken);
        return Task.FromResult<string?>(null);
    }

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
        Task loops = Task.WhenAll(
            CloseAfterAsync(RunOnOwnThread("peer writer", _writer.Run)),
            CloseAfterAsync(RunOnOwnThread("peer reader", ReadLoop)),
            CloseAfterAsync(KeepAliveLoopAsync()),
            trustLost is null ? Task.CompletedTask : CloseAfterAsync(DrainAsync(trustLost)));
        await _closed.Task.ConfigureAwait(false);
        await _closing.CancelAsync().ConfigureAwait(false);
        _writer.Stop(_closeReason!);
        _socket.Tcp.Shutdown();
        await loops.ConfigureAwait(false);
        _socket.Dispose();
        return _closeReason!;
    }

    public void Dispose()
    {
        _inbox.Dispose();
        _keepAliveTimer.Dispose();
        _closing.Dispose();
    }

    private static Task<string> RunOnOwnThread(string name, Func<string> loop) => Task.Factory.StartNew(
        () =>
        {
            Thread.CurrentThread.Name = name;
            return loop();
        },
        CancellationToken.None,
        TaskCreationOptions.LongRunning | TaskCreationOptions.RunContinuationsAsynchronously,
        TaskScheduler.Default);

    /// <summary>Closes the connection when one of its loops ends for any reason.</summary>
    private async Task CloseAfterAsync(Task<string> loop)
    {
        try
        {
            Close(await loop.ConfigureAwait(false));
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

    private string ReadLoop()
    {
        byte[] buffer = new byte[ReadAheadBytes + _options.MaxFrameBytes];
        int length = _socket.TakeInputAfterHandshake(buffer);
        while (true)
        {
            ReadOnlySequence<byte> unread = new(buffer, 0, length);
            while (Frame.TryRead(ref unread, _options.MaxFrameBytes, out Frame frame, out ReadOnlySequence<byte> body))
                _inbox.Receive(frame, body);
            unread.CopyTo(buffer);
            length = (int)unread.Length;
            int count = _socket.Stream.Read(buffer.AsSpan(length));
            if (count == 0)
                return length > 0 ? "the connection ended in the middle of a frame" : "the other side closed the connection";
            Volatile.Write(ref _lastReceivedAt, _time.GetTimestamp());
            length += count;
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
