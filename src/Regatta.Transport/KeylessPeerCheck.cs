using System.Net;
using System.Net.Sockets;

namespace Regatta.Transport;

/// <summary>
/// Decides whether to accept a connection when one of the two nodes has an empty disk, and so lacks the site's shared secret.
/// </summary>
/// <remarks>
/// The peer must connect from its configured address, or have a certificate for that address. It is refused if a node with the same id is
/// already connected, so that an impostor cannot displace a working member.
/// </remarks>
internal sealed class KeylessPeerCheck(PeerNetworkOptions options, IReadOnlyDictionary<long, PeerLink> links)
{
    /// <param name="nodeId">The id of the member that the peer claims to be.</param>
    /// <param name="hasCertificate">Whether the peer presented a certificate for that member's host.</param>
    /// <returns>The reason for refusing the peer, or null if it is accepted.</returns>
    public async Task<string?> GetRefusalReasonAsync(
        long nodeId, EndPoint? remote, bool hasCertificate, CancellationToken cancellationToken)
    {
        if (links[nodeId].IsConnected)
            return $"It cannot prove that it is node {nodeId} (one side has an empty data directory), "
                + $"and node {nodeId} is connected already.";
        if (hasCertificate)
            return null;
        if (remote is not IPEndPoint { Address: var source })
            return "Its address is unknown.";
        IPAddress[] addresses;
        EndPoint member = options.GetDialEndPoint(nodeId, options.Members[nodeId]);
        try
        {
            // If the lookup outlasts the handshake, its answer serves the peer's next attempt.
            if (member is DnsEndPoint name)
                addresses = await options.Resolver.ResolveAsync(name.Host).WaitAsync(cancellationToken).ConfigureAwait(false);
            else
                addresses = [((IPEndPoint)member).Address];
        }
        catch (SocketException e)
        {
            return $"It cannot prove that it is node {nodeId} (one side has an empty data directory), "
                + $"and the address of node {nodeId} cannot be looked up: {e.Message}";
        }

        if (addresses.Any(address => IsSame(address, source)))
            return null;
        return $"It cannot prove that it is node {nodeId} (one side has an empty data directory), "
            + $"and {source} is not an address of node {nodeId}: {member} resolves to "
            + $"{string.Join(", ", addresses.Select(static address => address.ToString()))}. Make that name resolve to {source}, too.";
    }

    /// <summary>All loopback addresses count as equal, because a local peer can connect from any of them.</summary>
    private static bool IsSame(IPAddress left, IPAddress right) =>
        (IPAddress.IsLoopback(left) && IPAddress.IsLoopback(right)) || left.MapToIPv6().Equals(right.MapToIPv6());
}
