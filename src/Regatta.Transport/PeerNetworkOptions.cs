using System.Net;
using Regatta.Security;
using Regatta.Security.Connections;

namespace Regatta.Transport;

/// <summary>Options of the connections between the nodes of a site.</summary>
internal sealed record PeerNetworkOptions
{
    public required long NodeId { get; init; }

    /// <summary>HOST:PORT of every node of the site, this one included. <see cref="PeerNetwork.SetMembersAsync"/> changes it.</summary>
    public required IReadOnlyDictionary<long, string> Members { get; init; }

    /// <summary>
    /// The HOST:PORT of each node according to this node's configuration. If the site's current membership (<see cref="Members"/>) lists a
    /// different address for a node, both are tried, because either could be out of date.
    /// </summary>
    public IReadOnlyDictionary<long, string> ConfiguredAddresses { get; init; } = new Dictionary<long, string>();

    /// <summary>The HOST:PORT to listen on. The host must be an IP address or localhost. Port 0 lets the operating system choose.</summary>
    public required string ListenAddress { get; init; }

    public required string SiteName { get; init; }

    /// <summary>
    /// The name of the Raft implementation. Peers that use a different one are refused, because their messages are incompatible.
    /// </summary>
    public string RaftEngineName { get; init; } = "";

    /// <summary>
    /// Returns the site's shared secret, or null if this node has not joined a site yet. Called for each handshake, on any thread.
    /// </summary>
    public required Func<SiteKey?> GetKey { get; init; }

    /// <summary>This node's certificate, and the CA with which to verify its peers. If null, connections are not encrypted.</summary>
    public CertificateStore? Certificates { get; init; }

    /// <summary>
    /// Overrides a member's address before each dial, for tests whose nodes listen on ephemeral ports. If null, <see cref="Members"/> is
    /// used.
    /// </summary>
    public Func<long, EndPoint>? AddressOverride { get; init; }

    public HostNameResolver Resolver { get; init; } = HostNameResolver.Default;

    /// <summary>
    /// The maximum size of a request or reply. It exceeds the largest write that any configuration allows, because a Raft entry too large
    /// to send would block its table forever.
    /// </summary>
    public int MaxMessageBytes { get; init; } = 272 << 20;

    /// <summary>
    /// The maximum size of a frame. Larger messages are split, so that Raft groups can take turns on the connection. Must be the same on
    /// all nodes.
    /// </summary>
    public int MaxFrameBytes { get; init; } = 64 << 10;

    /// <summary>
    /// The maximum total size of the queued and unanswered requests, per Raft group and peer. Further calls wait. A request that is larger
    /// than this limit is sent on its own.
    /// </summary>
    public int MaxGroupBytesInFlight { get; init; } = 8 << 20;

    public TimeSpan InitialBackoff { get; init; } = TimeSpan.FromMilliseconds(100);

    public TimeSpan MaxBackoff { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>How long the handshake may take. The TCP connection has a timeout of the same length.</summary>
    public TimeSpan HandshakeTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// The maximum number of incoming handshakes in progress. At the limit, a new connection aborts the oldest handshake.
    /// </summary>
    public int MaxPendingHandshakes { get; init; } = 64;

    /// <summary>Idle time after which a ping is sent.</summary>
    public TimeSpan PingInterval { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>Time without any message after which the connection is closed.</summary>
    public TimeSpan PeerSilenceTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// The bytes that a request counts against <see cref="MaxGroupBytesInFlight"/>. Includes a fixed overhead, because even an empty
    /// request uses memory.
    /// </summary>
    public static long GetFlowControlBytes(int requestBytes) => requestBytes + 512L;

    /// <summary>
    /// The addresses to try for a node: the one in the member list, then the configured one if it differs. Empty if the node is not a
    /// member.
    /// </summary>
    public string[] GetAddresses(long nodeId)
    {
        if (!Members.TryGetValue(nodeId, out string? address))
            return [];
        if (ConfiguredAddresses.TryGetValue(nodeId, out string? configured) && configured != address)
            return [address, configured];
        return [address];
    }

    /// <summary>
    /// Returns the endpoint to dial for a node: the parsed address, unless a test overrides it with <c>AddressOverride</c>.
    /// </summary>
    /// <param name="address">One of the addresses that <see cref="GetAddresses"/> returns for the node.</param>
    public EndPoint GetDialEndPoint(long nodeId, string address) =>
        AddressOverride is null ? PeerAddress.ParseForDial(address) : AddressOverride(nodeId);
}
