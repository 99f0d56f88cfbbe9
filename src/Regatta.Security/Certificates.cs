using System.Buffers.Binary;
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

    private readonly SslStreamCertificateContext? _localCertificateContext;

    /// <summary>The trusted CAs, or null to trust those of the operating system.</summary>
    private readonly X509Certificate2Collection? _authorities;

    private readonly X509Certificate2Collection _joinAuthorities;
    private readonly byte[][]? _authorityKeys;
    private readonly Lazy<byte[]?> _localCaKey;
    private readonly TrustedConnections _connections;
    private readonly CertificateFiles _files;

    private Certificates(
        SslStreamCertificateContext? context, X509Certificate2Collection? authorities, X509Certificate2Collection joinAuthorities,
        TrustedConnections connections, CertificateFiles files)
    {
        (_localCertificateContext, _authorities, _joinAuthorities, _connections, _files) =
            (context, authorities, joinAuthorities, connections, files);
        _authorityKeys = authorities?.Concat(joinAuthorities).Select(static authority => authority.GetPublicKey()).ToArray();
        _localCaKey = new Lazy<byte[]?>(FindLocalCaKey, LazyThreadSafetyMode.PublicationOnly);
        if (authorities?.FirstOrDefault(IsJoinAuthority) is { } duplicate)
            throw new CertificateException(
                $"the CA {CertificateNames.Subject(duplicate)} cannot be in both tls.join-ca and another CA setting, such as tls.ca; "
                + "create a separate CA for tls.join-ca with `regatta certs create --join-ca`");
    }

    /// <summary>The certificates in <see cref="CertificateFiles.Authorities"/>, in PEM format.</summary>
    public string Authorities => ToPem(_authorities ?? []);

    /// <summary>The certificates in <see cref="CertificateFiles.JoinAuthorities"/>, in PEM format.</summary>
    public string JoinAuthorities => ToPem(_joinAuthorities);

    /// <summary>This process's certificate, or null if it has none.</summary>
    public X509Certificate2? Certificate => _localCertificateContext?.TargetCertificate;

    /// <summary>When this process's certificate expires, or null if it has no certificate.</summary>
    public DateTimeOffset? NotAfter =>
        _localCertificateContext is null ? null : new DateTimeOffset(_localCertificateContext.TargetCertificate.NotAfter.ToUniversalTime());

    /// <summary>Identifies each trusted CA by the first 8 bytes of its certificate's SHA-256 fingerprint.</summary>
    internal (ulong Fingerprint, bool IsForJoins)[] CaFingerprints => field ??=
    [
        .. (_authorities ?? []).Concat(_joinAuthorities).Select(authority =>
            (BinaryPrimitives.ReadUInt64BigEndian(authority.GetCertHash(HashAlgorithmName.SHA256)), IsJoinAuthority(authority))).Distinct(),
    ];

    /// <summary>For each file, the time at which the first of its certificates expires.</summary>
    internal (string File, DateTimeOffset NotAfter)[] ExpiryByFile => field ??=
    [
        .. FirstExpiry(_files.Certificate, LocalChain()),
        .. FirstExpiry(_files.Authorities, _authorities ?? []),
        .. FirstExpiry(_files.JoinAuthorities, _joinAuthorities),
    ];

    /// <summary>
    /// The same credentials for connections within a site, which a wrong clock must not prevent. See <see cref="CheckPeerExpiry"/>.
    /// </summary>
    internal Certificates WithinSite =>
        field ??= new(_localCertificateContext, _authorities, _joinAuthorities, _connections, _files) { IsWithinSite = true };

    private bool IsWithinSite { get; init; }

    /// <param name="now">The time at which the process's certificate must be valid, or null to ignore its dates.</param>
    /// <exception cref="CertificateException">
    /// A file is missing or damaged, the certificate has expired, or the key belongs to another certificate.
    /// </exception>
    internal static Certificates Load(CertificateFiles files, DateTimeOffset? now, TrustedConnections connections) => new(
        files.Certificate.Length > 0 ? LoadContext(files.Certificate, files.Key, now) : null,
        files.Authorities.Length > 0 ? PemFile.ReadCertificates(files.Authorities) : null,
        files.JoinAuthorities.Length > 0 ? PemFile.ReadCertificates(files.JoinAuthorities) : [],
        connections, files);

    /// <summary>Builds the TLS options for a server.</summary>
    /// <param name="needsClientCertificate">
    /// Whether to refuse clients without a certificate. An invalid certificate is always refused.
    /// </param>
    /// <param name="refused">Called with the reason when a client's certificate is refused. Must not throw.</param>
    /// <param name="close">
    /// Called by <see cref="CertificateStore.CloseUntrusted"/> to close the connection once the CA of either side's certificate is no
    /// longer trusted. Must not throw.
    /// </param>
    public SslServerAuthenticationOptions ForServer(bool needsClientCertificate, Action<string> refused, Action close) =>
        ForServer(needsClientCertificate, refused, close, expiryClock: null);

    /// <summary>Builds the TLS options for a server. Given a clock, it also closes a connection when its certificate expires.</summary>
    internal SslServerAuthenticationOptions ForServer(
        bool needsClientCertificate, Action<string> refused, Action close, TimeProvider? expiryClock)
    {
        SslServerAuthenticationOptions options = new()
        {
            ServerCertificateContext = _localCertificateContext,
            EnabledSslProtocols = Protocols,
            // Ask for a client certificate only if a CA is configured. The operating system's CAs are no substitute, because anyone can get
            // a certificate from them.
            ClientCertificateRequired = _authorities is not null,
            CertificateChainPolicy = CreateChainPolicy(),
        };
        options.RemoteCertificateValidationCallback = (stream, certificate, chain, errors) =>
        {
            bool needsValidation = certificate is not null || needsClientCertificate;
            if (needsValidation && ValidatePeer(certificate, chain, errors, expectedHost: null) is { } problem)
            {
                refused(problem);
                return false;
            }

            // The server's own CA counts, too. Otherwise a site that has missed its replacement would keep getting new data over this
            // connection, and would serve that data to the certificates of the old CA.
            _connections.Add(stream, certificate is null ? null : chain, _localCaKey.Value, close, expiryClock);
            return true;
        };
        return options;
    }

    /// <summary>
    /// Builds the TLS options for a client. If the server's certificate is refused, the handshake throws an
    /// <see cref="AuthenticationException"/> whose innermost exception has the reason.
    /// </summary>
    /// <param name="server">The host name or IP address that the server's certificate must be valid for.</param>
    public SslClientAuthenticationOptions ForClient(string server) => ForClient(server, static stream => stream.Dispose());

    /// <inheritdoc cref="ForClient(string)"/>
    /// <param name="server">The host name or IP address that the server's certificate must be valid for.</param>
    /// <param name="close">
    /// Called by <see cref="CertificateStore.CloseUntrusted"/> to close the connection once the server's CA is no longer trusted. Must not
    /// throw.
    /// </param>
    public SslClientAuthenticationOptions ForClient(string server, Action<SslStream> close) => new()
    {
        TargetHost = server,
        ClientCertificateContext = _localCertificateContext,
        EnabledSslProtocols = Protocols,
        CertificateChainPolicy = CreateChainPolicy(),
        RemoteCertificateValidationCallback = (stream, certificate, chain, errors) =>
        {
            if (ValidatePeer(certificate, chain, errors, server) is { } problem)
                throw new AuthenticationException(problem);
            _connections.Add(stream, chain, localCaKey: null, () => close((SslStream)stream), expiryClock: null);
            return true;
        },
    };

    /// <summary>Signs data with this process's private key, using ECDSA or RSA-PSS with SHA-256.</summary>
    /// <returns>
    /// This process's certificate chain in PEM format, and the signature. Both are empty if the process has no certificate.
    /// </returns>
    public (string Signer, byte[] Signature) Sign(byte[] data)
    {
        if (_localCertificateContext is null)
            return ("", []);
        using ECDsa? ecdsa = _localCertificateContext.TargetCertificate.GetECDsaPrivateKey();
        using RSA? rsa = _localCertificateContext.TargetCertificate.GetRSAPrivateKey();
        byte[] signature = ecdsa?.SignData(data, HashAlgorithmName.SHA256)
            ?? rsa?.SignData(data, HashAlgorithmName.SHA256, RSASignaturePadding.Pss) ?? [];
        return (ToPem(_localCertificateContext.IntermediateCertificates.Prepend(_localCertificateContext.TargetCertificate)), signature);
    }

    /// <summary>Verifies a signature that another process created with <see cref="Sign"/>.</summary>
    /// <returns>The signer's certificate, which is currently valid and comes from a trusted CA. The caller must dispose it.</returns>
    /// <exception cref="CertificateException">The signature or the certificate is not valid.</exception>
    public X509Certificate2 Verify(byte[] data, string signer, byte[] signature)
    {
        try
        {
            X509Certificate2Collection certificates = [];
            certificates.ImportFromPem(signer);
            if (certificates.Count == 0)
                throw new CertificateException("the announcement of a new leader site is not signed");
            X509Certificate2 certificate = certificates[0];
            using X509Chain chain = new() { ChainPolicy = CreateChainPolicy() };
            chain.ChainPolicy.ExtraStore.AddRange(certificates);
            SslPolicyErrors errors = chain.Build(certificate) ? SslPolicyErrors.None : SslPolicyErrors.RemoteCertificateChainErrors;
            if (ValidatePeer(certificate, chain, errors, expectedHost: null) is { } problem)
                throw new CertificateException(problem);
            using ECDsa? ecdsa = certificate.GetECDsaPublicKey();
            using RSA? rsa = certificate.GetRSAPublicKey();
            bool isValid = ecdsa?.VerifyData(data, signature, HashAlgorithmName.SHA256)
                ?? rsa?.VerifyData(data, signature, HashAlgorithmName.SHA256, RSASignaturePadding.Pss) ?? false;
            if (!isValid)
                throw new CertificateException("the signature does not match the announcement");
            return certificate;
        }
        catch (CryptographicException e)
        {
            throw new CertificateException(
                "the announcement of a new leader site cannot be verified, because the signer's certificate is damaged", e);
        }
    }

    /// <summary>Returns the trusted CA at the end of this process's certificate chain, in DER format.</summary>
    /// <exception cref="CertificateException">This process has no valid certificate that chains to a trusted CA.</exception>
    public byte[] Root()
    {
        if (_localCertificateContext is null)
            throw new CertificateException("this node has no certificate for replication; set tls.cert or replication.cert-filename");
        using X509Chain chain = BuildChain(_localCertificateContext, out bool isValid);
        if (isValid)
            return chain.ChainElements[^1].Certificate.RawData;
        throw new CertificateException(
            "this node's replication certificate failed verification "
                + $"({string.Join(", ", chain.ChainStatus.Select(static status => status.Status))}); "
                + "check tls.cert and tls.ca (or replication.cert-filename and replication.ca-filename, if set)");
    }

    internal bool Trusts(byte[] authorityKey) => _authorityKeys?.Any(key => key.AsSpan().SequenceEqual(authorityKey)) ?? true;

    private static string ToPem(IEnumerable<X509Certificate2> certificates) =>
        string.Join('\n', certificates.Select(static certificate => certificate.ExportCertificatePem()));

    private static IEnumerable<(string, DateTimeOffset)> FirstExpiry(string file, IEnumerable<X509Certificate2> certificates) =>
        certificates.Select(certificate => (file, new DateTimeOffset(certificate.NotAfter.ToUniversalTime()))).Order().Take(1);

    /// <summary>This process's certificate and its issuers. The root is included only if it comes from the operating system.</summary>
    private X509Certificate2[] LocalChain()
    {
        X509Certificate2[] certificates = _localCertificateContext is null
            ? []
            : [_localCertificateContext.TargetCertificate, .. _localCertificateContext.IntermediateCertificates];
        if (_localCertificateContext is null || _authorities is not null)
            return certificates;
        using X509Chain chain = BuildChain(_localCertificateContext, out _);
        return [.. certificates, .. chain.ChainElements.Select(static element => element.Certificate)];
    }

    /// <summary>The public key of the root of this process's certificate, or null if that root is not in its CA files.</summary>
    private byte[]? FindLocalCaKey()
    {
        if (_localCertificateContext is null || _authorities is null)
            return null;
        using X509Chain chain = BuildChain(_localCertificateContext, out _);
        byte[] rootKey = chain.ChainElements[^1].Certificate.GetPublicKey();
        return Trusts(rootKey) ? rootKey : null;
    }

    /// <summary>Builds as much of a certificate's chain as can be found, even if it is not valid. The caller must dispose it.</summary>
    private X509Chain BuildChain(SslStreamCertificateContext context, out bool isValid)
    {
        X509Chain chain = new() { ChainPolicy = CreateChainPolicy() };
        chain.ChainPolicy.ExtraStore.AddRange(context.IntermediateCertificates.ToArray());
        isValid = chain.Build(context.TargetCertificate) || IntermediateAnchors.TryAnchor(chain);
        return chain;
    }

    private bool IsJoinAuthority(X509Certificate2 authority) =>
        _joinAuthorities.Any(joinCa => joinCa.GetPublicKey().AsSpan().SequenceEqual(authority.GetPublicKey()));

    /// <param name="expectedHost">The expected server name, or null if the peer is the client.</param>
    /// <remarks>
    /// A node that joins with a token gets a specially marked certificate from a separate CA, the join CA. Unmarked certificates from that
    /// CA are refused. A server also refuses a marked certificate whose CA it trusts only as an ordinary CA, so that a joined node cannot
    /// connect as an ordinary client.
    /// </remarks>
    private string? ValidatePeer(X509Certificate? certificate, X509Chain? chain, SslPolicyErrors errors, string? expectedHost)
    {
        if (errors.HasFlag(SslPolicyErrors.RemoteCertificateChainErrors) && chain is not null && IntermediateAnchors.TryAnchor(chain))
            errors &= ~SslPolicyErrors.RemoteCertificateChainErrors;
        if (PeerCertificateValidator.Validate(certificate, chain, errors, expectedHost) is { } problem)
            return problem;
        X509Certificate2 remote = (X509Certificate2)certificate!;
        if (!CertificateNames.HasUsualEncoding(remote.PublicKey))
        {
            return $"the certificate of {CertificateNames.Subject(remote)} has a key in an unusual encoding, such as a compressed point, "
                + "which a revocation could miss; issue a certificate for a new key";
        }

        if (_connections.IsKeyRevoked(CertificateNames.HashOf(remote.PublicKey)))
            return $"the certificate of {CertificateNames.Subject(remote)} has a revoked key";
        if (IsWithinSite && CheckPeerExpiry(chain!) is { } expired)
            return $"the certificate of {CertificateNames.Subject(remote)} {expired}";
        return (CertificateNames.JoinedSite(remote), IsJoinAuthority(chain!.ChainElements[^1].Certificate)) switch
        {
            (null, true) => $"the certificate of {CertificateNames.Subject(remote)} is from the join CA, "
                + "but was not issued to a node that joined with a token",
            (not null, false) when expectedHost is null =>
                $"the certificate of {CertificateNames.Subject(remote)} was issued for a join token, "
                    + "and is valid only between sites that trust it in tls.join-ca",
            _ => null,
        };
    }

    /// <summary>Returns a phrase such as "expired on ..." if the chain of another node of this site has expired, or else null.</summary>
    /// <remarks>
    /// A clock by which this node's own certificate is not valid may be wrong. The date on which that certificate begins then replaces it.
    /// A peer's certificate that is not valid yet is accepted, because it shows only that this clock is late.
    /// </remarks>
    private string? CheckPeerExpiry(X509Chain chain)
    {
        DateTimeOffset now = chain.ChainPolicy.VerificationTime;
        if (Certificate is { } local && PeerCertificateValidator.ValidateDates(local, now) is not null)
            now = local.NotBefore;
        X509Certificate2 earliest = chain.ChainElements.Select(static entry => entry.Certificate).MinBy(static entry => entry.NotAfter)!;
        return earliest.NotAfter.ToUniversalTime() < now.UtcDateTime ? PeerCertificateValidator.ValidateDates(chain, earliest, now) : null;
    }

    private static SslStreamCertificateContext LoadContext(string file, string keyFile, DateTimeOffset? now)
    {
        X509Certificate2Collection chain = PemFile.ReadCertificates(file);
        if (keyFile.Length == 0)
            throw new CertificateException($"the certificate '{file}' was given without its private key; specify the key file too");
        X509Certificate2 certificate;
        try
        {
            using X509Certificate2 loaded = X509Certificate2.CreateFromPem(PemFile.ReadText(file), PemFile.ReadText(keyFile));
            // Round-trip the key through PKCS #12, because TLS on Windows cannot use a key loaded from PEM. Use the cheapest encryption
            // settings, since the export has no password and stays in memory.
            PbeParameters cheapest = new(PbeEncryptionAlgorithm.TripleDes3KeyPkcs12, HashAlgorithmName.SHA1, iterationCount: 1);
            certificate = X509CertificateLoader.LoadPkcs12(loaded.ExportPkcs12(cheapest, password: null), password: null);
        }
        catch (Exception e) when (e is CryptographicException or ArgumentException)
        {
            throw new CertificateException(
                $"'{keyFile}' is not the private key of the certificate '{file}', or is encrypted; "
                    + "use the matching RSA or ECDSA key as unencrypted PEM"
                    + (chain.Count > 1 ? ", and put its certificate before those of the CAs" : ""), e);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new CertificateException($"the private key file '{keyFile}' cannot be read: {e.Message}", e);
        }

        if (now is not null && PeerCertificateValidator.ValidateDates(certificate, now.Value) is { } problem)
            throw new CertificateException($"the certificate '{file}' {problem}");
        chain.RemoveAt(0);
        return SslStreamCertificateContext.Create(certificate, chain, offline: true);
    }

    private X509ChainPolicy CreateChainPolicy()
    {
        // Do not check the CA's revocation lists, which a site that is cut off cannot fetch. Regatta replicates its own revoked keys.
        X509ChainPolicy policy = new() { RevocationMode = X509RevocationMode.NoCheck, DisableCertificateDownloads = true };
        if (IsWithinSite)
            policy.VerificationFlags = X509VerificationFlags.IgnoreNotTimeValid;
        if (_authorities is null)
            return policy;
        policy.TrustMode = X509ChainTrustMode.CustomRootTrust;
        policy.CustomTrustStore.AddRange(_authorities);
        policy.CustomTrustStore.AddRange(_joinAuthorities);
        return policy;
    }
}
