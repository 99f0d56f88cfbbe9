using Regatta.Security;
using Regatta.Storage.DataDirectory;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>Options for connecting a node to the rest of its site: the site's name, the addresses of all nodes, and TLS.</summary>
public sealed record SiteOptions
{
    /// <summary>The site's name. Connections from nodes with a different site name are refused.</summary>
    public required string Name { get; init; }

    /// <summary>
    /// The configured HOST:PORT of each of the 1 to 7 nodes, by id, including this node. Must be the same on all nodes. Later changes made
    /// through <see cref="SiteMembership"/> are stored in the data directory.
    /// </summary>
    public required IReadOnlyDictionary<long, string> Members { get; init; }

    /// <summary>ADDRESS:PORT on which this node listens for the others.</summary>
    public required string ListenAddress { get; init; }

    /// <summary>The TLS certificates for connections between nodes. See <see cref="PeerNetworkOptions.Certificates"/>.</summary>
    public CertificateStore? Certificates { get; init; }

    /// <summary>
    /// Supplies a new site's history id, the random id shared by all sites that replicate the same data. A leader site generates the id,
    /// and a follower site takes the leader site's. If this property is null, a node with an empty disk can only join an existing site.
    /// </summary>
    public Func<CancellationToken, Task<Guid>>? GetHistoryId { get; init; } = static _ => Task.FromResult(Guid.NewGuid());

    /// <summary>
    /// Gets the request in the data directory, if there is one, and returns why this node must not create a site, or null if it may. If
    /// this property is null, a site needs no request, as a follower site does.
    /// </summary>
    public Func<SiteInitRequest?, string?>? CheckInitRequest { get; init; }

    /// <summary>The maximum number of snapshots that this node fetches concurrently. At least 1.</summary>
    public int MaxSnapshotFetches { get; init; } = 2;
}
