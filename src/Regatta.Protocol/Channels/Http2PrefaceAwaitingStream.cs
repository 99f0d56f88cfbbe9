using System.Net.Security;
using Regatta.Security;
using Regatta.Security.Connections;

namespace Regatta.Protocol.Channels;

/// <summary>
/// Holds back requests on a new connection, with or without TLS, until the server has answered the HTTP/2 preface. .NET's client would send
/// them at once. A paused server would then find them in its socket when it resumes, and execute writes that the client abandoned long ago.
/// </summary>
/// <param name="inner">A connection on which <see cref="ExchangeAsync"/> has succeeded. This stream owns it.</param>
internal sealed class Http2PrefaceAwaitingStream(Stream inner) : NonSeekableStream
{
    private const byte TlsAlertRecordType = 0x15;
    private static readonly byte[] Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"u8.ToArray();

    private bool _mustReplayFirstByte = true;
    private bool _mustSkipPreface = true;

    public override bool CanRead => true;

    public override bool CanWrite => true;

    /// <summary>Sends the HTTP/2 preface and waits for the first byte of the server's SETTINGS frame.</summary>
    public static async Task ExchangeAsync(Stream connection, CancellationToken token)
    {
        byte[] firstByte = new byte[1];
        try
        {
            await connection.WriteAsync(Preface, token).ConfigureAwait(false);
            await connection.ReadExactlyAsync(firstByte, token).ConfigureAwait(false);
        }
        catch (IOException e) when (TlsFailure.Describe(e) is null)
        {
            string hint = connection switch
            {
                SslStream { LocalCertificate: null } => "; the server may require a client certificate",
                SslStream => "; the server may have refused the client certificate as revoked, expired or untrusted",
                _ => "",
            };
            throw new ConnectException(ConnectPhase.Http2Preface, $"HTTP/2 preface failed: connection closed{hint}", e);
        }

        // The first byte reveals the server's protocol. For HTTP/2 it is 0, because it is the high byte of the SETTINGS frame's length, and
        // that frame is short. An HTTP/1 server would answer with text.
        if (firstByte[0] != 0)
        {
            throw new ConnectException(ConnectPhase.Http2Preface, firstByte[0] == TlsAlertRecordType
                ? "the server there uses TLS; write https:// before its address"
                : "the server there does not speak gRPC; is it the port for clients?");
        }
    }

    public override ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
    {
        if (!_mustReplayFirstByte || buffer.IsEmpty)
            return inner.ReadAsync(buffer, cancellationToken);
        // Return the byte that ExchangeAsync has consumed.
        _mustReplayFirstByte = false;
        buffer.Span[0] = 0;
        return ValueTask.FromResult(1);
    }

    public override ValueTask WriteAsync(ReadOnlyMemory<byte> buffer, CancellationToken cancellationToken = default)
    {
        if (!_mustSkipPreface)
            return inner.WriteAsync(buffer, cancellationToken);
        // Drop the preface that .NET's client writes, because ExchangeAsync has already sent one.
        if (!buffer.Span.StartsWith(Preface))
            throw new InvalidOperationException("the first bytes of a connection are not HTTP/2's preface");
        _mustSkipPreface = false;
        return inner.WriteAsync(buffer[Preface.Length..], cancellationToken);
    }

    public override Task<int> ReadAsync(byte[] buffer, int offset, int count, CancellationToken cancellationToken) =>
        ReadAsync(buffer.AsMemory(offset, count), cancellationToken).AsTask();

    public override Task WriteAsync(byte[] buffer, int offset, int count, CancellationToken cancellationToken) =>
        WriteAsync(buffer.AsMemory(offset, count), cancellationToken).AsTask();

    public override Task FlushAsync(CancellationToken cancellationToken) => inner.FlushAsync(cancellationToken);

    public override void Flush() => inner.Flush();

    protected override void Dispose(bool disposing)
    {
        if (disposing)
            inner.Dispose();
        base.Dispose(disposing);
    }
}
