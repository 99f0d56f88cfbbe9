using Regatta.Security;

namespace Regatta.Node.Options;

/// <summary>The TLS settings for the node's ports and for its connections to other nodes. Immutable.</summary>
public sealed record TlsOptions
{
    /// <summary>The default certificate files, for every port that has none of its own.</summary>
    public CertificateFiles Files { get; init; } = new();

    /// <summary>Whether clients and follower sites must present a certificate.</summary>
    public bool ClientAuth { get; init; } = true;

    public PortTlsOverrides Api { get; init; } = new();

    /// <summary>Overrides for the replication port and for outgoing connections to other sites.</summary>
    public PortTlsOverrides Replication { get; init; } = new();

    /// <summary>Whether clients of the HTTP port (rest.address) must present a certificate.</summary>
    public bool RestClientAuth { get; init; }

    /// <summary>Whether ports without TLS are allowed to listen on addresses that other machines can reach.</summary>
    public bool IsInsecure { get; init; }

    /// <summary>
    /// The certificate files that the node received in exchange for its join token, or null if it did not join with a token. They secure
    /// its connections to other nodes and sites.
    /// </summary>
    internal CertificateFiles? Joined { get; init; }

    internal CertificateFiles PeerFiles => Joined ?? Files;

    internal CertificateFiles ApiFiles => Merge(Api.Files, Files);

    internal CertificateFiles ReplicationFiles => Joined ?? Merge(Replication.Files, Files);

    internal bool ApiClientAuth => Api.ClientAuth ?? ClientAuth;

    internal bool ReplicationClientAuth => Replication.ClientAuth ?? ClientAuth;

    // Fills in the paths that are missing in `preferred` from `fallback`. The key always comes from the same source as the certificate,
    // because the two must match.
    internal static CertificateFiles Merge(CertificateFiles preferred, CertificateFiles fallback) => new()
    {
        Certificate = preferred.Certificate.Length > 0 ? preferred.Certificate : fallback.Certificate,
        Key = preferred.Certificate.Length > 0 ? preferred.Key : fallback.Key,
        Authorities = preferred.Authorities.Length > 0 ? preferred.Authorities : fallback.Authorities,
    };
}

/// <summary>The TLS settings of one port that override the node-wide ones. Immutable.</summary>
public sealed record PortTlsOverrides
{
    /// <summary>The port's own certificate files. An empty path falls back to the node-wide file.</summary>
    public CertificateFiles Files { get; init; } = new();

    /// <summary>Whether the port requires client certificates. If null, the node-wide setting applies.</summary>
    public bool? ClientAuth { get; init; }
}
