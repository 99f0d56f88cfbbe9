using Regatta.Security;

namespace Regatta.Node.Options;

/// <summary>The TLS settings for the node's ports and for its connections to other nodes. Immutable.</summary>
public sealed record TlsOptions
{
    /// <summary>For all ports, as far as a port has no files of its own.</summary>
    public CertificateFiles Files { get; init; } = new();

    /// <summary>Clients and follower sites need a certificate.</summary>
    public bool ClientAuth { get; init; } = true;

    public PortTls Api { get; init; } = new();

    /// <summary>For a follower site: its connections to the leader site.</summary>
    public PortTls Replication { get; init; } = new();

    /// <summary>Monitoring tools need a certificate.</summary>
    public bool RestClientAuth { get; init; }

    /// <summary>Ports may be reachable from other machines without TLS.</summary>
    public bool IsInsecure { get; init; }

    /// <summary>What the node got for its join token, for other nodes and sites; null: it has not joined that way.</summary>
    internal CertificateFiles? Joined { get; init; }

    internal CertificateFiles PeerFiles => Joined ?? Files;

    internal CertificateFiles ApiFiles => Merged(Api.Files, Files);

    internal CertificateFiles ReplicationFiles => Joined ?? Merged(Replication.Files, Files);

    internal bool ApiClientAuth => Api.ClientAuth ?? ClientAuth;

    internal bool ReplicationClientAuth => Replication.ClientAuth ?? ClientAuth;

    // A certificate and its key belong together: they are replaced together.
    internal static CertificateFiles Merged(CertificateFiles own, CertificateFiles otherwise) => new()
    {
        Certificate = own.Certificate.Length > 0 ? own.Certificate : otherwise.Certificate,
        Key = own.Certificate.Length > 0 ? own.Key : otherwise.Key,
        Authorities = own.Authorities.Length > 0 ? own.Authorities : otherwise.Authorities,
    };
}

/// <summary>The TLS settings of one port that override the node-wide ones. Immutable.</summary>
public sealed record PortTls
{
    /// <summary>Empty paths: as for all ports.</summary>
    public CertificateFiles Files { get; init; } = new();

    /// <summary>Null: as for all ports.</summary>
    public bool? ClientAuth { get; init; }
}
