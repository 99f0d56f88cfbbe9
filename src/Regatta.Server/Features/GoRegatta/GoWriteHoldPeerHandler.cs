using Regatta.Protocol.Peer;
using Regatta.Server.Peers;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>Stops or resumes the forwarding of writes to Go Regatta, for the node that runs a takeover.</summary>
internal sealed class GoWriteHoldPeerHandler(GoWriteForwarder goWrites) : IPeerRequestHandler
{
    public IEnumerable<PeerRoute> Routes => [new(Kind.HoldWrites, SetPaused)];

    private NodeResponse SetPaused(NodeRequest request)
    {
        goWrites.SetPaused(request.HoldWrites.Holds);
        return new NodeResponse();
    }
}
