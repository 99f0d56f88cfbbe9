using System.Collections.Immutable;
using System.Net.Security;
using System.Security.Authentication;
using System.Security.Cryptography.X509Certificates;
using Regatta.Security;

namespace Regatta.Transport;

/// <summary>
/// Encrypts a connection between two nodes with mutual TLS. Replaces the connection's stream, so that its users read and write
/// plaintext.
/// </summary>
internal sealed class PeerTls : IAsyncDisposable
{
    private readonly SslStream _stream;

    private PeerTls(SslStream stream, Task trustLost) => (_stream, TrustLost) = (stream, trustLost);

    /// <summary>
    /// Completes when <see cref="RemoteCertificate"/> is revoked or its CA is no longer trusted, but not when it expires.
    /// </summary>
    public Task TrustLost { get; }

    /// <summary>The certificate of the other node, which is valid and signed by a trusted CA.</summary>
    public X509Certificate2 RemoteCertificate => (X509Certificate2)_stream.RemoteCertificate!;

    /// <summary>Performs the TLS handshake, and checks that the peer's certificate belongs to this site.</summary>
    /// <param name="targetHost">The host name that the peer's certificate must match, or null for an incoming connection.</param>
    /// <exception cref="AuthenticationException">Either side rejected the other's certificate, or the peer does not use TLS.</exception>
    public static async Task<PeerTls> StartAsync(
        PeerSocket socket, Certificates certificates, string site, string? targetHost, CancellationToken cancellationToken)
    {
        SslStream stream = new(socket.Stream, leaveInnerStreamOpen: true);
        string? refusalReason = null;
        TaskCompletionSource trustLost = new(TaskCreationOptions.RunContinuationsAsynchronously);
        try
        {
            if (targetHost is not null)
                await stream.AuthenticateAsClientAsync(certificates.ForClient(targetHost, _ => trustLost.SetResult()), cancellationToken)
                    .ConfigureAwait(false);
            else
                await stream.AuthenticateAsServerAsync(
                    certificates.ForServer(needsClientCertificate: true, reason => refusalReason = reason, trustLost.SetResult),
                    cancellationToken).ConfigureAwait(false);
            // Check that the certificate was issued for this site. Checking the CA and host is not enough, because sites set up with join
            // tokens share one CA and can use the same private addresses.
            X509Certificate2 remote = (X509Certificate2)stream.RemoteCertificate!;
            if (certificates.Certificate is { } local && CertificateNames.JoinedSite(remote) != CertificateNames.JoinedSite(local))
                throw new AuthenticationException($"the certificate of {CertificateNames.Subject(remote)} is for another site: "
                    + "all nodes of a site need join tokens for the same name, or none");
            if (certificates.Certificate is { } localCertificate && !IsOfSameSite(remote, localCertificate, site))
                throw new AuthenticationException($"the certificate of {CertificateNames.Subject(remote)} does not name the site '{site}': "
                    + $"give all nodes certificates with that organization (`regatta certs create --site {site}`)");
        }
        catch (Exception e) when ((refusalReason ?? DescribeFailure(e)) is { } reason)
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

        socket.Stream = stream;
        return new PeerTls(stream, trustLost.Task);
    }

    public ValueTask DisposeAsync() => _stream.DisposeAsync();

    /// <summary>Explains a failed handshake, or returns null if the exception's own message will do.</summary>
    private static string? DescribeFailure(Exception failure)
    {
        // When this node refuses the server's certificate, .NET wraps the reason in "Authentication failed, see inner exception."
        if (failure.InnerException is AuthenticationException refusal)
            return refusal.Message;
        if (TlsFailure.Describe(failure) is { } explanation)
            return explanation;
        if (failure is AuthenticationException { InnerException: not null })
            return $"the TLS handshake failed, and the other node's log might say why ({failure.GetBaseException().Message})";
        return null;
    }

    /// <summary>
    /// Whether a peer's certificate belongs to this site. Checking the CA and host name is not enough, because an unrelated server can
    /// share both.
    /// </summary>
    /// <remarks>
    /// A certificate is accepted if one of its organization (O) fields is the site's name, or if it has the same organizations as this
    /// node's certificate. In the second case, a wildcard certificate must also match the rest of the subject, because it identifies no
    /// single host. So must one with an organization that we cannot decode, because all of those look alike.
    /// </remarks>
    private static bool IsOfSameSite(X509Certificate2 remote, X509Certificate2 local, string site)
    {
        ImmutableArray<string> organizations = CertificateNames.Organizations(remote);
        bool hasWildcard = remote.Extensions.OfType<X509SubjectAlternativeNameExtension>()
            .Any(static names => names.EnumerateDnsNames().Any(static name => name.Contains('*', StringComparison.Ordinal)));
        if (organizations.Contains(site))
            return true;
        if (organizations.Contains(""))
            return remote.SubjectName.RawData.SequenceEqual(local.SubjectName.RawData);
        return hasWildcard ? remote.Subject == local.Subject : organizations.ToHashSet().SetEquals(CertificateNames.Organizations(local));
    }
}
