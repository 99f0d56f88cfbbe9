using System.Net.Sockets;

namespace Regatta.Protocol.Channels;

/// <summary>
/// A socket stream whose first read has a timeout, to detect a frozen server whose kernel still accepts connections. With TLS that read is
/// part of the handshake, which has no timeout of its own.
/// </summary>
internal sealed class FirstReadTimeoutStream(Socket socket, TimeSpan limit, ReadActivity activity, TimeProvider time)
    : NetworkStream(socket, ownsSocket: true)
{
    private bool _isAnswered;

    public override ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
    {
        if (!_isAnswered)
            return FirstAsync(buffer, cancellationToken);
        // The start of a read counts as activity, because it shows that the previous read has completed.
        activity.Count();
        return base.ReadAsync(buffer, cancellationToken);
    }

    private async ValueTask<int> FirstAsync(Memory<byte> buffer, CancellationToken cancellationToken)
    {
        using CancellationTokenSource timeout = new(limit, time);
        using CancellationTokenSource either = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, timeout.Token);
        try
        {
            int read = await base.ReadAsync(buffer, either.Token).ConfigureAwait(false);
            _isAnswered = read > 0;
            return read;
        }
        catch (OperationCanceledException) when (timeout.IsCancellationRequested && !cancellationToken.IsCancellationRequested)
        {
            throw new SocketException((int)SocketError.TimedOut);
        }
    }
}
