using System.Net;
using Regatta.Security;

namespace Regatta.Transport;

/// <summary>Options of the connections between the nodes of a site.</summary>
internal sealed record PeerNetworkOptions
{
    public required long NodeId { get; init; }

    /// <summary>HOST:PORT of every node of the site, this one included. <see cref="PeerNetwork.SetMembersAsync"/> changes it.</summary>
    public required IReadOnlyDictionary<long, string> Members { get; init; }

    /// <summary>
    /// HOST:PORT of nodes according to the configuration. Either these or <see cref="Members"/> may be out of date, so both are dialled.
    /// </summary>
    public IReadOnlyDictionary<long, string> Configured { get; init; } = new Dictionary<long, string>();

    /// <summary>ADDRESS:PORT with a numeric address or localhost; port 0 lets the system choose.</summary>
    public required string ListenAddress { get; init; }

    public required string SiteName { get; init; }

    /// <summary>Name of the consensus engine. Nodes with another one are refused: they would not understand each other.</summary>
    public string Engine { get; init; } = "";

    /// <summary>The key that proves membership; null while the disk is empty. Called for each handshake, on any thread.</summary>
    public required Func<SiteKey?> Key { get; init; }

    /// <summary>This node's certificate and the CA that signed those of the others; null: connections are not encrypted.</summary>
    public CertificateStore? Certificates { get; init; }

    /// <summary>
    /// Returns a member's address before each attempt; null: use <see cref="Members"/>. Tests let the system choose ports.
    /// </summary>
    public Func<long, EndPoint>? AddressOf { get; init; }

    /// <summary>
    /// The largest request or reply. Above the largest write that the node's options can allow, whatever they are: an entry that cannot be
    /// sent would block its table for ever.
    /// </summary>
    public int MaxMessageBytes { get; init; } = 272 << 20;

    /// <summary>Maximum size of a frame. Then other groups get their turn. Must be the same on all nodes.</summary>
    public int FrameBytes { get; init; } = 64 << 10;

    /// <summary>
    /// Maximum bytes of requests of one group to one node that are queued or unanswered. Further calls wait; a single larger request is
    /// sent alone.
    /// </summary>
    public int GroupBytesInFlight { get; init; } = 8 << 20;

    public TimeSpan MinBackOff { get; init; } = TimeSpan.FromMilliseconds(50);

    public TimeSpan MaxBackOff { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>Timeout for connecting, and again for the handshake.</summary>
    public TimeSpan HandshakeTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>Maximum number of incoming connections in the handshake; a further one closes the oldest.</summary>
    public int MaxPendingHandshakes { get; init; } = 64;

    /// <summary>Idle time after which a ping is sent.</summary>
    public TimeSpan PingAfter { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>Time without any message after which the connection is closed.</summary>
    public TimeSpan PeerTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>Overhead of a call against <see cref="GroupBytesInFlight"/>: empty requests need memory, too.</summary>
    public static long CostOf(int requestBytes) => requestBytes + 512L;

    /// <summary>Where a member may be: at its address, or else at another one that the configuration has. Empty: it is no member.</summary>
    public string[] AddressesOf(long nodeId) =>
        !Members.TryGetValue(nodeId, out string? known) ? []
        : Configured.TryGetValue(nodeId, out string? configured) && configured != known ? [known, configured]
        : [known];

    /// <param name="address">One of <see cref="AddressesOf"/>.</param>
    public EndPoint DialAddress(long nodeId, string address) => AddressOf is null ? PeerAddress.ToDial(address) : AddressOf(nodeId);
}
