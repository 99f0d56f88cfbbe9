using System.Net.Sockets;

namespace Regatta.Protocol.Channels;

/// <summary>
/// A socket stream that reports its reads as activity. Until the handshakes end, each read has a timeout instead. That detects a frozen
/// server whose kernel still accepts connections, and a path that drops large packets.
/// </summary>
internal sealed class ActivityTrackingStream(Socket socket, TimeSpan handshakeTimeout, SocketReadCounter activity, TimeProvider time)
    : NetworkStream(socket, ownsSocket: true)
{
    private DeadConnectionDetector? _deadConnectionDetector;

    public void EndHandshake(ChannelSettings settings, IdleConnectionCallback? onIdle) =>
        // The handler's pings follow the system's clock, whichever clock the channel has.
        _deadConnectionDetector = new DeadConnectionDetector(Socket, settings, TimeProvider.System) { OnIdle = onIdle };

    public override ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
    {
        if (_deadConnectionDetector is null)
            return ReadHandshakeAsync(buffer, cancellationToken);
        // The start of a read counts as activity, because it shows that the previous read has completed.
        activity.RecordRead();
        _deadConnectionDetector.RecordRead();
        return base.ReadAsync(buffer, cancellationToken);
    }

    public override ValueTask WriteAsync(ReadOnlyMemory<byte> buffer, CancellationToken cancellationToken = default)
    {
        _deadConnectionDetector?.RecordWrite();
        return base.WriteAsync(buffer, cancellationToken);
    }

    protected override void Dispose(bool disposing)
    {
        if (disposing)
            _deadConnectionDetector?.Dispose();
        base.Dispose(disposing);
    }

    private async ValueTask<int> ReadHandshakeAsync(Memory<byte> buffer, CancellationToken cancellationToken)
    {
        using CancellationTokenSource timeout = new(handshakeTimeout, time);
        using CancellationTokenSource linkedCts = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, timeout.Token);
        int count = await base.ReadAsync(buffer, linkedCts.Token).ConfigureAwait(false);
        if (count > 0)
            activity.RecordHandshakeRead(time.GetTimestamp());
        return count;
    }
}
