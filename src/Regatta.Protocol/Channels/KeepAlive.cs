using System.Net.Sockets;

namespace Regatta.Protocol.Channels;

/// <summary>
/// Closes a connection when its bytes have stopped. The HTTP handler sends the pings, but must not judge them: on a thin link a ping or its
/// answer can queue for minutes after a large message. Thread-safe.
/// </summary>
/// <remarks>Time is counted in ticks, so that a pause of this process is not blamed on the server.</remarks>
internal sealed class KeepAlive : IDisposable
{
    /// <summary>A ping timeout that keeps the handler from closing connections itself.</summary>
    public static readonly TimeSpan HandlerPingTimeout = TimeSpan.FromDays(1);

    // The handler sends no ping while an earlier one is unanswered, and may send none on a connection that takes no more calls. A node
    // itself pings after a minute, so a live connection is never silent for this much longer.
    private static readonly TimeSpan UnpingedTimeout = TimeSpan.FromSeconds(80);

    private readonly Socket _socket;
    private readonly ChannelSettings _settings;
    private readonly ITimer _timer;
    private readonly Lock _gate = new();
    private volatile bool _hasRead;
    private volatile bool _hasWritten;
    private TimeSpan _silence;
    private TimeSpan _unanswered;
    private (long Acknowledged, bool HasBacklog) _upload;

    public KeepAlive(Socket socket, ChannelSettings settings, TimeProvider time)
    {
        (_socket, _settings) = (socket, settings);
        TimeSpan period = settings.PingDelay < TimeSpan.Zero || settings.PingTimeout < TimeSpan.Zero ? Timeout.InfiniteTimeSpan : Tick;
        // All connections tick together, so that an idle process wakes up once for them.
        TimeSpan phase = period > TimeSpan.Zero ? TimeSpan.FromTicks(time.GetElapsedTime(0).Ticks % period.Ticks) : TimeSpan.Zero;
        _timer = time.CreateTimer(_ => Check(), null, period - phase, period);
    }

    private TimeSpan Tick => (_settings.PingDelay < _settings.PingTimeout ? _settings.PingDelay : _settings.PingTimeout) / 4;

    /// <summary>The handler's setting for a ping by the given delay. It pings up to a quarter late, and accepts a second or more.</summary>
    public static TimeSpan HandlerPingDelay(TimeSpan delay) => delay * 0.8 >= TimeSpan.FromSeconds(1) ? delay * 0.8 : delay;

    public void RecordRead() => _hasRead = true;

    public void RecordWrite() => _hasWritten = true;

    public void Dispose() => _timer.Dispose();

    private void Check()
    {
        lock (_gate)
        {
            (var before, _upload) = (_upload, ReadUpload());
            // Acknowledgements count only during a backlog, because the kernel of a frozen server still acknowledges small requests.
            if (_hasRead || (before.HasBacklog && _upload.Acknowledged > before.Acknowledged))
            {
                // A write just after a read, such as a window update, may need no answer. The next ping does.
                _hasWritten &= !_hasRead;
                (_hasRead, _silence, _unanswered) = (false, TimeSpan.Zero, TimeSpan.Zero);
                return;
            }

            _silence += Tick;
            if (_hasWritten || _upload.HasBacklog)
                _unanswered += Tick;
            TimeSpan overdue = _silence - _settings.PingDelay - _settings.PingTimeout;
            if (overdue >= (_unanswered >= _settings.PingTimeout ? TimeSpan.Zero : UnpingedTimeout))
                _socket.Dispose();
        }
    }

    /// <summary>Asks Linux how many bytes the other end has acknowledged, and whether more are waiting to be sent.</summary>
    private (long Acknowledged, bool HasBacklog) ReadUpload()
    {
        // TCP_INFO, and the offsets of tcpi_bytes_acked and tcpi_notsent_bytes in its result.
        const int TcpInfo = 11, AcknowledgedAt = 120, UnsentAt = 144;
        Span<byte> info = stackalloc byte[UnsentAt + sizeof(int)];
        try
        {
            return OperatingSystem.IsLinux() && _socket.GetRawSocketOption((int)SocketOptionLevel.Tcp, TcpInfo, info) == info.Length
                ? (BitConverter.ToInt64(info[AcknowledgedAt..]), BitConverter.ToInt32(info[UnsentAt..]) > 0)
                : default;
        }
        catch (Exception e) when (e is SocketException or ObjectDisposedException)
        {
            return default;
        }
    }
}
