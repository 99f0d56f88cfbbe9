using System.Net.Sockets;

namespace Regatta.Protocol.Channels;

/// <summary>
/// Closes a connection when its bytes have stopped. The HTTP handler sends the pings, but must not judge them: on a thin link a ping or its
/// answer can queue for minutes after a large message. Thread-safe.
/// </summary>
/// <remarks>Time is counted in ticks, so that a pause of this process is not blamed on the server.</remarks>
internal sealed class DeadConnectionDetector : IDisposable
{
    /// <summary>A ping timeout that keeps the handler from closing connections itself.</summary>
    public static readonly TimeSpan HttpHandlerPingTimeout = TimeSpan.FromDays(1);

    // The handler sends no ping while an earlier one is unanswered, and may send none on a connection that takes no more calls. A node
    // itself pings after a minute, so a live connection is never silent for this much longer.
    private static readonly TimeSpan IdleTimeoutWithoutPing = TimeSpan.FromSeconds(80);

    private readonly Socket _socket;
    private readonly ChannelSettings _settings;
    private readonly ITimer _checkTimer;
    private readonly Lock _gate = new();
    private volatile bool _hasReadSinceTick;
    private volatile bool _hasWrittenSinceTick;
    private volatile bool _hasWrittenSinceRead;
    private bool _hadWrittenSinceReadAtTick;
    private TimeSpan _idleTime;
    private TimeSpan _unansweredTime;
    private (long Acknowledged, bool HasBacklog) _lastTcpSendProgress;

    public DeadConnectionDetector(Socket socket, ChannelSettings settings, TimeProvider time)
    {
        (_socket, _settings) = (socket, settings);
        TimeSpan period = settings.PingDelay < TimeSpan.Zero || settings.PingTimeout < TimeSpan.Zero
            ? Timeout.InfiniteTimeSpan
            : TickInterval;
        // All connections tick together, so that an idle process wakes up once for them.
        TimeSpan phase = period > TimeSpan.Zero ? TimeSpan.FromTicks(time.GetElapsedTime(0).Ticks % period.Ticks) : TimeSpan.Zero;
        _checkTimer = time.CreateTimer(_ => OnTick(), null, period - phase, period);
    }

    /// <summary>Called at each tick at which no bytes have moved, until the connection is closed.</summary>
    public IdleConnectionCallback? OnIdle { get; init; }

    private TimeSpan TickInterval => (_settings.PingDelay < _settings.PingTimeout ? _settings.PingDelay : _settings.PingTimeout) / 4;

    /// <summary>The handler's setting for a ping by the given delay. It pings up to a quarter late, and accepts a second or more.</summary>
    public static TimeSpan GetHandlerPingDelay(TimeSpan delay) => delay * 0.8 >= TimeSpan.FromSeconds(1) ? delay * 0.8 : delay;

    public void RecordRead()
    {
        _hasReadSinceTick = true;
        _hasWrittenSinceRead = false;
    }

    public void RecordWrite()
    {
        _hasWrittenSinceTick = true;
        _hasWrittenSinceRead = true;
    }

    public void Dispose() => _checkTimer.Dispose();

    private void OnTick()
    {
        lock (_gate)
        {
            (var previous, _lastTcpSendProgress) = (_lastTcpSendProgress, ReadSendProgress());
            bool hadUnansweredWrite = _hadWrittenSinceReadAtTick;
            _hadWrittenSinceReadAtTick = _hasWrittenSinceRead;
            // Acknowledgements count only during a backlog, because the kernel of a frozen server still acknowledges small requests.
            if (_hasReadSinceTick || (previous.HasBacklog && _lastTcpSendProgress.Acknowledged > previous.Acknowledged))
            {
                // A write just after a read, such as a window update, may need no answer. The next ping does.
                _hasWrittenSinceTick &= !_hasReadSinceTick;
                (_hasReadSinceTick, _idleTime, _unansweredTime) = (false, TimeSpan.Zero, TimeSpan.Zero);
                return;
            }

            _idleTime += TickInterval;
            if (_hasWrittenSinceTick || _lastTcpSendProgress.HasBacklog)
                _unansweredTime += TickInterval;
            TimeSpan overdue = _idleTime - _settings.PingDelay - _settings.PingTimeout;
            if (overdue >= (_unansweredTime >= _settings.PingTimeout ? TimeSpan.Zero : IdleTimeoutWithoutPing))
                _socket.Dispose();
            else
                OnIdle?.Invoke(_idleTime, hadUnansweredWrite);
        }
    }

    /// <summary>Asks Linux how many bytes the other end has acknowledged, and whether more are waiting to be sent.</summary>
    private (long Acknowledged, bool HasBacklog) ReadSendProgress()
    {
        // TCP_INFO, and the offsets of tcpi_bytes_acked and tcpi_notsent_bytes in its result.
        const int TcpInfo = 11, BytesAckedOffset = 120, UnsentBytesOffset = 144;
        Span<byte> info = stackalloc byte[UnsentBytesOffset + sizeof(int)];
        try
        {
            return OperatingSystem.IsLinux() && _socket.GetRawSocketOption((int)SocketOptionLevel.Tcp, TcpInfo, info) == info.Length
                ? (BitConverter.ToInt64(info[BytesAckedOffset..]), BitConverter.ToInt32(info[UnsentBytesOffset..]) > 0)
                : default;
        }
        catch (Exception e) when (e is SocketException or ObjectDisposedException)
        {
            return default;
        }
    }
}

/// <summary>Must not block.</summary>
/// <param name="idleTime">How long nothing has arrived, and no upload has advanced.</param>
/// <param name="isAnswerOverdue">Whether a write has had no answer for a whole tick. It may need none.</param>
internal delegate void IdleConnectionCallback(TimeSpan idleTime, bool isAnswerOverdue);
