using Regatta.Server.Peers;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Replication.Staleness;

/// <summary>Gives other nodes this node's freshness watermarks.</summary>
internal sealed class WatermarkPeerHandler(WatermarkRefresher watermarks) : IPeerRequestHandler
{
    public IEnumerable<PeerRoute> Routes =>
    [
        new(Kind.Probe, async (_, _) => new() { Probe = await watermarks.GetWatermarksForPeersAsync() }),
    ];
}
