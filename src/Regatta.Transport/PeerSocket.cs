using System.Buffers;
using System.IO.Pipelines;
using System.Net;
using System.Net.Sockets;

namespace Regatta.Transport;

/// <summary>
/// A TCP connection to another node. The handshake uses its pipes, and the established connection uses <see cref="Stream"/>. Any thread can
/// dispose it, which ends pending reads and writes.
/// </summary>
internal sealed class PeerSocket : IDuplexPipe, IDisposable
{
    private readonly Socket _socket;

    /// <param name="socket">A connected socket, which this object owns and closes.</param>
    public PeerSocket(Socket socket)
    {
        socket.NoDelay = true;
        _socket = socket;
        RemoteEndPoint = socket.RemoteEndPoint;
        Tcp = new PeerStream(socket);
        Stream = Tcp;
    }

    public EndPoint? RemoteEndPoint { get; }

    /// <summary>The stream below TLS.</summary>
    public PeerStream Tcp { get; }

    /// <summary>To use TLS, replace it before <see cref="Input"/> or <see cref="Output"/> is first used.</summary>
    public Stream Stream { get; set; }

    public PipeReader Input => field ??= PipeReader.Create(Stream);

    public PipeWriter Output => field ??= PipeWriter.Create(Stream);

    /// <summary>Copies the bytes that <see cref="Input"/> has read past the handshake, at most a few KiB. Returns their count.</summary>
    public int TakeInputAfterHandshake(Span<byte> destination)
    {
        if (!Input.TryRead(out ReadResult result))
            return 0;
        int count = (int)result.Buffer.Length;
        result.Buffer.CopyTo(destination);
        Input.AdvanceTo(result.Buffer.End);
        return count;
    }

    public void Dispose()
    {
        // Shut down first. Disposing a socket with a pending read resets the connection, which can lose the last bytes sent.
        Tcp.Shutdown();
        Tcp.Dispose();
        _socket.Dispose();
    }
}
