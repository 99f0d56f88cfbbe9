using System.IO.Pipelines;
using System.Net;
using System.Net.Sockets;

namespace Regatta.Transport;

/// <summary>
/// A TCP connection with another node. A flush sends on the caller's thread, and a read continues on the thread that has received the
/// bytes. Neither blocks. One reader and one writer at a time; any thread may dispose it, which ends their calls.
/// </summary>
internal sealed class PeerSocket : IDuplexPipe, IDisposable
{
    // A flush should need one write: each becomes a system call.
    private const int BufferBytes = 64 << 10;

    private readonly Socket _socket;

    /// <param name="socket">Connected. This object closes it.</param>
    public PeerSocket(Socket socket)
    {
        socket.NoDelay = true;
        (_socket, RemoteEndPoint, Stream) = (socket, socket.RemoteEndPoint, new NetworkStream(socket));
    }

    public EndPoint? RemoteEndPoint { get; }

    /// <summary>TLS replaces it, before <see cref="Input"/> and <see cref="Output"/> are first used.</summary>
    public Stream Stream { get; set; }

    public PipeReader Input => field ??= PipeReader.Create(Stream, new StreamPipeReaderOptions(bufferSize: BufferBytes));

    public PipeWriter Output => field ??= PipeWriter.Create(Stream, new StreamPipeWriterOptions(minimumBufferSize: BufferBytes));

    public void Dispose()
    {
        try
        {
            // Otherwise .NET resets a connection that is being read, and the last bytes sent may be lost.
            _socket.Shutdown(SocketShutdown.Both);
        }
        catch (Exception e) when (e is SocketException or ObjectDisposedException)
        {
            // It has ended already.
        }

        _socket.Dispose();
    }
}
