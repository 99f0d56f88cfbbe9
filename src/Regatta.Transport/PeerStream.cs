using System.Buffers;
using System.Net.Sockets;

namespace Regatta.Transport;

/// <summary>
/// The stream of a connection between nodes. Its synchronous methods never need the thread pool: a read blocks its own thread, and a write
/// never blocks. It supports one reader and one writer at a time. Only the handshake uses the asynchronous methods.
/// </summary>
internal sealed class PeerStream : NetworkStream
{
    // On some systems, a shutdown does not wake a thread that waits for the socket.
    private static readonly TimeSpan ShutdownCheckInterval = TimeSpan.FromSeconds(1);

    private readonly ArrayBufferWriter<byte> _unsent = new();
    private volatile bool _isShutDown;

    /// <param name="socket">A connected socket. The caller keeps ownership of it.</param>
    public PeerStream(Socket socket)
        : base(socket) => socket.Blocking = false;

    /// <summary>Whether a write has left bytes for <see cref="SendRemainder"/>.</summary>
    public bool HasRemainder => _unsent.WrittenCount > 0;

    public override int Read(byte[] buffer, int offset, int count) => Read(buffer.AsSpan(offset, count));

    public override int Read(Span<byte> buffer)
    {
        // TLS makes an empty read before each real one. Waiting twice would only cost system calls.
        if (buffer.IsEmpty)
            return 0;
        while (true)
        {
            WaitUntilReady(SelectMode.SelectRead);
            int count = Socket.Receive(buffer, SocketFlags.None, out SocketError error);
            if (error == SocketError.Success)
                return count;
            ThrowIfBroken(error);
        }
    }

    public override void Write(byte[] buffer, int offset, int count) => Write(buffer.AsSpan(offset, count));

    /// <summary>Sends what the socket takes at once, and keeps the rest for <see cref="SendRemainder"/>.</summary>
    public override void Write(ReadOnlySpan<byte> buffer)
    {
        int sentBytes = HasRemainder ? 0 : SendWithoutWaiting(buffer);
        if (sentBytes < buffer.Length)
            _unsent.Write(buffer[sentBytes..]);
    }

    /// <summary>Blocks until the socket has taken all that was written.</summary>
    public void SendRemainder()
    {
        ReadOnlySpan<byte> rest = _unsent.WrittenSpan;
        while (!rest.IsEmpty)
        {
            WaitUntilReady(SelectMode.SelectWrite);
            rest = rest[SendWithoutWaiting(rest)..];
        }

        _unsent.ResetWrittenCount();
    }

    /// <summary>Ends blocked and later calls. Unlike disposing the socket during a read, it does not discard the last bytes sent.</summary>
    public void Shutdown()
    {
        _isShutDown = true;
        try
        {
            Socket.Shutdown(SocketShutdown.Both);
        }
        catch (Exception e) when (e is SocketException or ObjectDisposedException)
        {
            // The connection is already closed.
        }
    }

    private static void ThrowIfBroken(SocketError error)
    {
        if (error is SocketError.Success or SocketError.WouldBlock)
            return;
        SocketException cause = new((int)error);
        throw new IOException(cause.Message, cause);
    }

    private int SendWithoutWaiting(ReadOnlySpan<byte> bytes)
    {
        int count = Socket.Send(bytes, SocketFlags.None, out SocketError error);
        ThrowIfBroken(error);
        return count;
    }

    private void WaitUntilReady(SelectMode mode)
    {
        // After a timeout the caller tries the socket too, because that reports an error which Poll does not.
        Socket.Poll(ShutdownCheckInterval, mode);
        if (_isShutDown)
            throw new IOException("the connection is closed");
    }
}
