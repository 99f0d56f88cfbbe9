using System.Net.Security;
using System.Security.Authentication;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;

namespace Regatta.Security;

/// <summary>
/// The TLS credentials of a process, as loaded from files: its certificate and key, and the CAs that it trusts. Builds the TLS options for
/// servers and clients. Immutable and thread-safe.
/// </summary>
public sealed class Certificates
{
    private const SslProtocols Protocols = SslProtocols.Tls12 | SslProtocols.Tls13;

    private readonly SslStreamCertificateContext? _own;

    /// <summary>Null: those of the operating system.</summary>
    private readonly X509Certificate2Collection? _authorities;

    private readonly byte[][]? _authorityKeys;
    private readonly TrustedConnections _connections;

    private Certificates(SslStreamCertificateContext? own, X509Certificate2Collection? authorities, TrustedConnections connections)
    {
        (_own, _authorities, _connections) = (own, authorities, connections);
        _authorityKeys = authorities?.Select(static authority => authority.GetPublicKey()).ToArray();
    }

    /// <summary>This process's certificate; null: it has none.</summary>
    public X509Certificate2? Certificate => _own?.TargetCertificate;

    /// <summary>When this process's certificate expires; null: it has none.</summary>
    public DateTimeOffset? NotAfter => _own is null ? null : new DateTimeOffset(_own.TargetCertificate.NotAfter.ToUniversalTime());

    /// <summary>Reads the files.</summary>
    /// <param name="now">Certificates must be valid at this time.</param>
    /// <exception cref="CertificateException">A file is missing, damaged or expired, or the key belongs to another certificate.</exception>
    internal static Certificates Load(CertificateFiles files, DateTimeOffset now, TrustedConnections connections) => new(
        files.Certificate.Length > 0 ? Own(files.Certificate, files.Key, now) : null,
        files.Authorities.Length > 0 ? Read(files.Authorities) : null,
        connections);

    /// <summary>Options for the side that listens.</summary>
    /// <param name="needsClientCertificate">Refuse clients without a certificate. One that is sent must be valid in any case.</param>
    /// <param name="refused">Gets the reason when a client's certificate is refused; must not throw.</param>
    /// <param name="close">Closes the connection, see <see cref="CertificateStore.CloseUntrusted"/>; must not throw.</param>
    public SslServerAuthenticationOptions ForServer(bool needsClientCertificate, Action<string> refused, Action close)
    {
        SslServerAuthenticationOptions options = new()
        {
            ServerCertificateContext = _own,
            EnabledSslProtocols = Protocols,
            // With no CA of our own a client's certificate would say nothing: the system trusts those of everybody.
            ClientCertificateRequired = _authorities is not null,
            CertificateChainPolicy = Policy(),
        };
        options.RemoteCertificateValidationCallback = (stream, certificate, chain, errors) =>
        {
            if (certificate is null && !needsClientCertificate)
                return true;
            string? problem = RemoteCertificate.Problem(certificate, chain, errors, expected: null);
            if (problem is not null)
                refused(problem);
            else
                _connections.Add(stream, chain!, close);
            return problem is null;
        };
        return options;
    }

    /// <summary>TLS options of a client. A refused server causes an <see cref="AuthenticationException"/> with the reason.</summary>
    /// <param name="server">The name or numeric address that the server's certificate must have.</param>
    public SslClientAuthenticationOptions ForClient(string server) => ForClient(server, static stream => stream.Dispose());

    /// <inheritdoc cref="ForClient(string)"/>
    /// <param name="server">The name or numeric address that the server's certificate must have.</param>
    /// <param name="close">Closes the connection, see <see cref="CertificateStore.CloseUntrusted"/>; must not throw.</param>
    public SslClientAuthenticationOptions ForClient(string server, Action<SslStream> close) => new()
    {
        TargetHost = server,
        ClientCertificateContext = _own,
        EnabledSslProtocols = Protocols,
        CertificateChainPolicy = Policy(),
        RemoteCertificateValidationCallback = (stream, certificate, chain, errors) =>
        {
            if (RemoteCertificate.Problem(certificate, chain, errors, server) is { } problem)
                throw new AuthenticationException(problem);
            _connections.Add(stream, chain!, () => close((SslStream)stream));
            return true;
        },
    };

    /// <summary>Signs data with this process's key: ECDSA or RSA-PSS, with SHA-256.</summary>
    /// <returns>The certificate and the intermediate ones in PEM format, and the signature; both empty without a certificate.</returns>
    public (string Signer, byte[] Signature) Sign(byte[] data)
    {
        if (_own is null)
            return ("", []);
        using ECDsa? elliptic = _own.TargetCertificate.GetECDsaPrivateKey();
        using RSA? rsa = _own.TargetCertificate.GetRSAPrivateKey();
        byte[] signature = elliptic?.SignData(data, HashAlgorithmName.SHA256)
            ?? rsa?.SignData(data, HashAlgorithmName.SHA256, RSASignaturePadding.Pss) ?? [];
        IEnumerable<X509Certificate2> chain = _own.IntermediateCertificates.Prepend(_own.TargetCertificate);
        return (string.Join('\n', chain.Select(static one => one.ExportCertificatePem())), signature);
    }

    /// <summary>Checks the result of another process's <see cref="Sign"/>.</summary>
    /// <returns>The signer's certificate, which is valid now and comes from a trusted CA. The caller disposes it.</returns>
    /// <exception cref="CertificateException">The signature or the certificate is not valid.</exception>
    public X509Certificate2 Verify(byte[] data, string signer, byte[] signature)
    {
        try
        {
            X509Certificate2Collection sent = [];
            sent.ImportFromPem(signer);
            X509Certificate2 certificate = sent.Count > 0 ? sent[0] : throw new CertificateException("it is not signed");
            using X509Chain chain = new() { ChainPolicy = Policy() };
            chain.ChainPolicy.ExtraStore.AddRange(sent);
            SslPolicyErrors errors = chain.Build(certificate) ? SslPolicyErrors.None : SslPolicyErrors.RemoteCertificateChainErrors;
            if (RemoteCertificate.Problem(certificate, chain, errors, expected: null) is { } problem)
                throw new CertificateException(problem);
            using ECDsa? elliptic = certificate.GetECDsaPublicKey();
            using RSA? rsa = certificate.GetRSAPublicKey();
            bool isValid = elliptic?.VerifyData(data, signature, HashAlgorithmName.SHA256)
                ?? rsa?.VerifyData(data, signature, HashAlgorithmName.SHA256, RSASignaturePadding.Pss) ?? false;
            return isValid ? certificate : throw new CertificateException("its signature is wrong");
        }
        catch (CryptographicException e)
        {
            throw new CertificateException("its signer's certificate is damaged", e);
        }
    }

    internal bool Trusts(byte[] authorityKey) => _authorityKeys?.Any(key => key.AsSpan().SequenceEqual(authorityKey)) ?? true;

    private static SslStreamCertificateContext Own(string file, string keyFile, DateTimeOffset now)
    {
        X509Certificate2Collection chain = Read(file);
        if (keyFile.Length == 0)
            throw new CertificateException($"'{file}' needs its private key: name the file of the key, too");
        X509Certificate2 certificate;
        try
        {
            certificate = X509Certificate2.CreateFromPem(File.ReadAllText(file), File.ReadAllText(keyFile));
        }
        catch (Exception e) when (e is CryptographicException or ArgumentException)
        {
            throw new CertificateException(
                $"'{keyFile}' is not the private key of the certificate '{file}', or is encrypted: {e.Message}", e);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new CertificateException($"the key '{keyFile}' cannot be read: {e.Message}", e);
        }

        if (RemoteCertificate.ValidityProblem(certificate, now) is { } problem)
            throw new CertificateException($"the certificate '{file}' {problem}");
        chain.RemoveAt(0);
        return SslStreamCertificateContext.Create(certificate, chain, offline: true);
    }

    private static X509Certificate2Collection Read(string file)
    {
        X509Certificate2Collection found = [];
        try
        {
            found.ImportFromPemFile(file);
        }
        catch (CryptographicException e)
        {
            throw new CertificateException($"'{file}' has a damaged certificate: {e.Message}", e);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new CertificateException($"the certificate '{file}' cannot be read: {e.Message}", e);
        }

        return found.Count > 0
            ? found
            : throw new CertificateException($"'{file}' has no certificate in PEM format (-----BEGIN CERTIFICATE-----)");
    }

    private X509ChainPolicy Policy()
    {
        // Revocation lists are not used: short lifetimes, and rights that can be revoked, do their work.
        X509ChainPolicy policy = new() { RevocationMode = X509RevocationMode.NoCheck, DisableCertificateDownloads = true };
        if (_authorities is null)
            return policy;
        policy.TrustMode = X509ChainTrustMode.CustomRootTrust;
        policy.CustomTrustStore.AddRange(_authorities);
        return policy;
    }
}
