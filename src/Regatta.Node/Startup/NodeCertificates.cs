using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Node.Options;
using Regatta.Security;

namespace Regatta.Node.Startup;

/// <summary>
/// Loads the TLS certificates for a node's ports and outgoing connections. Ports and connections that are configured with the same files
/// share one <c>CertificateStore</c>. Thread-safe.
/// </summary>
internal sealed class NodeCertificates
{
    private readonly Dictionary<CertificateFiles, CertificateStore> _stores = [];

    /// <exception cref="CertificateException">A file cannot be used.</exception>
    public NodeCertificates(NodeOptions options, TimeProvider time, ILogger logger)
    {
        TlsOptions tls = options.Tls;
        Api = Port(tls.ApiFiles, tls.ApiClientAuth);
        Replication = Port(tls.ReplicationFiles, tls.ReplicationClientAuth);
        Rest = Port(tls.Files, tls.RestClientAuth);
        Peers = tls.Files.Certificate.Length > 0 ? Store(tls.Files) : null;
        LeaderSite = Store(tls.ReplicationFiles);

        PortSecurity? Port(CertificateFiles files, bool needsClientCertificate) =>
            files.Certificate.Length > 0 ? new PortSecurity(Store(files), needsClientCertificate) : null;

        CertificateStore Store(CertificateFiles files) =>
            _stores.TryGetValue(files, out CertificateStore? known) ? known : _stores[files] = new CertificateStore(files, time, logger);
    }

    /// <summary>Null: the port has no TLS.</summary>
    public PortSecurity? Api { get; }

    /// <summary>Null: the port has no TLS.</summary>
    public PortSecurity? Replication { get; }

    /// <summary>Null: the port has no TLS.</summary>
    public PortSecurity? Rest { get; }

    /// <summary>For the other nodes of the site; null: these connections have no TLS.</summary>
    public CertificateStore? Peers { get; }

    /// <summary>For connections to the leader site.</summary>
    public CertificateStore LeaderSite { get; }

    /// <summary>The certificates in use, each with its file and the time at which it expires.</summary>
    public IEnumerable<(string File, DateTimeOffset NotAfter)> Expiry =>
        _stores.Where(static store => store.Key.Certificate.Length > 0)
            .Select(static store => (store.Key.Certificate, store.Value.Current.NotAfter!.Value));
}
