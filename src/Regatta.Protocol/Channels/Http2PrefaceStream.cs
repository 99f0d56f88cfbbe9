using System.Net.Security;
using System.Net.Sockets;
using Regatta.Security;

namespace Regatta.Protocol.Channels;

/// <summary>
/// Holds back requests on a new connection, with or without TLS, until the server has answered the HTTP/2 preface. .NET's client would send
/// them at once. A paused server would then find them in its socket when it resumes, and execute writes that the client abandoned long ago.
/// </summary>
internal sealed class Http2PrefaceStream : SequentialStream
{
    private const byte TlsAlert = 0x15;
    private static readonly byte[] Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"u8.ToArray();

    private readonly Stream _inner;
    private byte[]? _first;
    private bool _prefaceIsDue = true;

    private Http2PrefaceStream(Stream inner, byte[] first) => (_inner, _first) = (inner, first);

    public override bool CanRead => true;

    public override bool CanWrite => true;

    /// <summary>Sends the HTTP/2 preface and waits for the first byte of the server's SETTINGS frame.</summary>
    /// <param name="connection">Owned by the stream after this succeeds.</param>
    /// <exception cref="UnansweredException">The server closed the connection, timed out, or uses another protocol.</exception>
    public static async ValueTask<Stream> OpenAsync(Stream connection, TimeSpan limit, TimeProvider time, CancellationToken token)
    {
        using CancellationTokenSource timeout = new(limit, time);
        using CancellationTokenSource either = CancellationTokenSource.CreateLinkedTokenSource(token, timeout.Token);
        byte[] first = new byte[1];
        try
        {
            await connection.WriteAsync(Preface, either.Token).ConfigureAwait(false);
            if (await connection.ReadAsync(first, either.Token).ConfigureAwait(false) == 0)
                throw new SocketException((int)SocketError.ConnectionReset);
        }
        catch (Exception e) when (e is SocketException { SocketErrorCode: SocketError.TimedOut }
            || (e is OperationCanceledException && !token.IsCancellationRequested))
        {
            throw new UnansweredException("connection timed out", e);
        }
        catch (Exception e) when (e is IOException or SocketException)
        {
            throw new UnansweredException(
                TlsFailure.Describe(e) ?? (connection is SslStream { LocalCertificate: null }
                    ? "connection closed; the server may require a client certificate"
                    : "connection closed"),
                e);
        }

        // The first byte reveals the server's protocol. For HTTP/2 it is 0, because it is the high byte of the SETTINGS frame's length, and
        // that frame is short. An HTTP/1 server would answer with text.
        return first[0] switch
        {
            0 => new Http2PrefaceStream(connection, first),
            TlsAlert => throw new UnansweredException("the server there uses TLS; write https:// before its address"),
            _ => throw new UnansweredException("the server there does not speak gRPC; is it the port for clients?"),
        };
    }

    public override ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
    {
        if (_first is not { } first || buffer.IsEmpty)
            return _inner.ReadAsync(buffer, cancellationToken);
        _first = null;
        first.CopyTo(buffer);
        return ValueTask.FromResult(first.Length);
    }

    public override ValueTask WriteAsync(ReadOnlyMemory<byte> buffer, CancellationToken cancellationToken = default)
    {
        if (!_prefaceIsDue)
            return _inner.WriteAsync(buffer, cancellationToken);
        // Drop the preface that .NET's client writes, because OpenAsync has already sent one.
        if (!buffer.Span.StartsWith(Preface))
            throw new InvalidOperationException("the first bytes of a connection are not HTTP/2's preface");
        _prefaceIsDue = false;
        return _inner.WriteAsync(buffer[Preface.Length..], cancellationToken);
    }

    public override Task<int> ReadAsync(byte[] buffer, int offset, int count, CancellationToken cancellationToken) =>
        ReadAsync(buffer.AsMemory(offset, count), cancellationToken).AsTask();

    public override Task WriteAsync(byte[] buffer, int offset, int count, CancellationToken cancellationToken) =>
        WriteAsync(buffer.AsMemory(offset, count), cancellationToken).AsTask();

    public override Task FlushAsync(CancellationToken cancellationToken) => _inner.FlushAsync(cancellationToken);

    public override void Flush() => _inner.Flush();

    protected override void Dispose(bool disposing)
    {
        if (disposing)
            _inner.Dispose();
        base.Dispose(disposing);
    }
}
