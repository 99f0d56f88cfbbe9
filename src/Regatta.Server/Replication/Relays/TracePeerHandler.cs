using Regatta.Server.Peers;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Replication.Relays;

/// <summary>Passes another node's check for replication cycles on to this node's upstream site.</summary>
internal sealed class TracePeerHandler(ReplicationCycleDetector cycles) : IPeerRequestHandler
{
    public IEnumerable<PeerRoute> Routes =>
    [
        new(Kind.Trace, async (request, token) => new() { Trace = await cycles.ForwardUpstreamAsync(request.Trace, token) }),
    ];
}
