using System.Security.Cryptography.X509Certificates;
using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Node.Options;
using Regatta.Security;
using Regatta.Server;
using Regatta.Server.Access;

namespace Regatta.Node.Startup;

/// <summary>Ports and connections that are configured with the same files share one <c>CertificateStore</c>. Thread-safe.</summary>
internal sealed class NodeCertificates
{
    private static readonly TimeSpan TrustCheckInterval = TimeSpan.FromSeconds(1);

    private readonly Dictionary<CertificateFiles, CertificateStore> _stores = [];
    private readonly TimeProvider _time;
    private readonly ILogger _logger;

    /// <param name="hasPeers">Whether other nodes need this one for their quorum. A wrong clock then does not prevent its start.</param>
    /// <exception cref="CertificateException">A certificate, key or CA file is unreadable or invalid.</exception>
    public NodeCertificates(NodeOptions options, RevokedKeyStore revokedKeys, bool hasPeers, TimeProvider time, ILogger logger)
    {
        (RevokedKeys, _time, _logger) = (revokedKeys, time, logger);
        TlsOptions tls = options.Tls;
        ApiSecurity = CreatePortSecurity(tls.ApiFiles, tls.ApiClientAuth);
        CertificateFiles siteFiles = tls.Joined ?? tls.ReplicationFiles with { JoinAuthorities = options.Join.Authorities };
        // If this node issues certificates to joining nodes, its TLS handshake must not require one, because those nodes have none yet.
        // Instead, ReplicationPortAdmission requires a certificate for every call except the join request.
        ReplicationSecurity = CreatePortSecurity(siteFiles, tls.ReplicationClientAuth && options.Join.AuthorityKey.Length == 0);
        HttpPortTls = CreatePortSecurity(tls.Files, tls.RestClientAuth);
        PeerCertificates = tls.PeerFiles.Certificate.Length > 0 ? GetOrAddStore(tls.PeerFiles) : null;
        InterSiteCertificates = GetOrAddStore(siteFiles);

        PortTlsSettings? CreatePortSecurity(CertificateFiles files, bool needsClientCertificate) =>
            files.Certificate.Length > 0 ? new PortTlsSettings(GetOrAddStore(files), needsClientCertificate) : null;

        CertificateStore GetOrAddStore(CertificateFiles files)
        {
            if (_stores.TryGetValue(files, out CertificateStore? existing))
                return existing;
            return _stores[files] =
                new CertificateStore(files, time, logger, skipFirstDateCheck: hasPeers) { IsKeyRevoked = revokedKeys.Contains };
        }
    }

    public RevokedKeyStore RevokedKeys { get; }

    public IEnumerable<string> LocalKeyHashes =>
        _stores.Values.Select(static store => store.Current.Certificate?.PublicKey).OfType<PublicKey>().Select(CertificateNames.HashOf);

    /// <summary>Null if the client ports do not use TLS. The same holds for the other ports' settings.</summary>
    public PortTlsSettings? ApiSecurity { get; }

    public PortTlsSettings? ReplicationSecurity { get; }

    public PortTlsSettings? HttpPortTls { get; }

    /// <summary>The certificates for connections to the other nodes of this site, or null if those connections do not use TLS.</summary>
    public CertificateStore? PeerCertificates { get; }

    public CertificateStore InterSiteCertificates { get; }

    /// <summary>The certificate and CA files in use, each with the time at which the first of its certificates expires.</summary>
    public IEnumerable<(string File, DateTimeOffset NotAfter)> ExpiryByFile =>
        _stores.Values.SelectMany(static store => store.Current.ExpiryByFile)
            .OrderBy(static expiry => expiry.NotAfter).DistinctBy(static expiry => expiry.File);

    /// <summary>
    /// Periodically closes connections whose certificates have expired, were revoked, or have lost their CA. Runs until cancelled.
    /// </summary>
    public Task CloseUntrustedLoopAsync(CancellationToken cancellationToken)
    {
        if (_stores.Keys.All(static files => files is { Authorities: "", Certificate: "" }))
            return Task.CompletedTask;
        return WorkLoop.RunAsync(CloseUntrustedAsync, [], _time, _logger, cancellationToken);
    }

    public void Reload()
    {
        foreach (CertificateStore store in _stores.Values)
            store.Reload();
    }

    private Task<TimeSpan> CloseUntrustedAsync(CancellationToken cancellationToken)
    {
        foreach (CertificateStore store in _stores.Values)
            store.CloseUntrusted();
        return Task.FromResult(TrustCheckInterval);
    }
}
