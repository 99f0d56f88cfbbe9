using System.IO.Pipelines;
using System.Net.Security;
using System.Security.Authentication;
using System.Security.Cryptography.X509Certificates;
using Microsoft.AspNetCore.Connections;
using Regatta.Security;

namespace Regatta.Transport;

/// <summary>
/// Encrypts a connection between two nodes with mutual TLS. Replaces the connection's transport, so that its users read and write
/// plaintext.
/// </summary>
internal sealed class PeerTls : IDuplexPipe, IAsyncDisposable
{
    // A flush should need one write: each becomes a system call.
    private const int BufferBytes = 64 << 10;

    private readonly SslStream _stream;

    private PeerTls(SslStream stream, Task untrusted)
    {
        (_stream, Untrusted) = (stream, untrusted);
        Input = PipeReader.Create(stream, new StreamPipeReaderOptions(bufferSize: BufferBytes, leaveOpen: true));
        Output = PipeWriter.Create(stream, new StreamPipeWriterOptions(minimumBufferSize: BufferBytes, leaveOpen: true));
    }

    /// <summary>Completes when the CA of <see cref="Remote"/> is no longer trusted.</summary>
    public Task Untrusted { get; }

    public PipeReader Input { get; }

    public PipeWriter Output { get; }

    /// <summary>The certificate of the other node, which is valid and signed by a trusted CA.</summary>
    public X509Certificate2 Remote => (X509Certificate2)_stream.RemoteCertificate!;

    /// <param name="certificates">This node's.</param>
    /// <param name="dialled">The dialled host, which the peer's certificate must name; null if the peer dialled.</param>
    /// <exception cref="AuthenticationException">One side refuses the other's certificate, or the other does not use TLS.</exception>
    public static async Task<PeerTls> StartAsync(
        ConnectionContext context, Certificates certificates, string? dialled, CancellationToken cancellationToken)
    {
        SslStream stream = new(new PipeStream(context.Transport));
        string? refused = null;
        TaskCompletionSource untrusted = new(TaskCreationOptions.RunContinuationsAsynchronously);
        try
        {
            if (dialled is not null)
                await stream.AuthenticateAsClientAsync(certificates.ForClient(dialled, _ => untrusted.SetResult()), cancellationToken)
                    .ConfigureAwait(false);
            else
                await stream.AuthenticateAsServerAsync(
                    certificates.ForServer(needsClientCertificate: true, reason => refused = reason, untrusted.SetResult),
                    cancellationToken).ConfigureAwait(false);
        }
        catch (Exception e) when ((refused ?? TlsFailure.Describe(e)) is { } reason)
        {
            await stream.DisposeAsync().ConfigureAwait(false);
            throw new AuthenticationException(
                reason == TlsFailure.NoTls ? $"{reason}, and this node does: set tls.cert on all nodes of a site" : reason, e);
        }
        catch
        {
            await stream.DisposeAsync().ConfigureAwait(false);
            throw;
        }

        PeerTls tls = new(stream, untrusted.Task);
        context.Transport = tls;
        return tls;
    }

    public ValueTask DisposeAsync() => _stream.DisposeAsync();
}
