using System.IO.Pipelines;
using System.Net;
using System.Net.Sockets;

namespace Regatta.Transport;

/// <summary>
/// A non-blocking TCP connection to another node. It supports one reader and one writer at a time. Any thread can dispose it, which ends
/// pending reads and writes.
/// </summary>
/// <remarks>A flush sends on the caller's thread, and a read resumes on the thread that received the bytes.</remarks>
internal sealed class PeerSocket : IDuplexPipe, IDisposable
{
    // Large enough that a flush usually takes a single write system call.
    private const int BufferBytes = 64 << 10;

    private readonly Socket _socket;

    /// <param name="socket">A connected socket, which this object owns and closes.</param>
    public PeerSocket(Socket socket)
    {
        socket.NoDelay = true;
        (_socket, RemoteEndPoint, Stream) = (socket, socket.RemoteEndPoint, new NetworkStream(socket));
    }

    public EndPoint? RemoteEndPoint { get; }

    /// <summary>To use TLS, replace it before <see cref="Input"/> or <see cref="Output"/> is first used.</summary>
    public Stream Stream { get; set; }

    public PipeReader Input => field ??= PipeReader.Create(Stream, new StreamPipeReaderOptions(bufferSize: BufferBytes));

    public PipeWriter Output => field ??= PipeWriter.Create(Stream, new StreamPipeWriterOptions(minimumBufferSize: BufferBytes));

    public void Dispose()
    {
        try
        {
            // Shut down first. Disposing a socket with a pending read resets the connection, which can lose the last bytes sent.
            _socket.Shutdown(SocketShutdown.Both);
        }
        catch (Exception e) when (e is SocketException or ObjectDisposedException)
        {
            // The connection is already closed.
        }

        _socket.Dispose();
    }
}
