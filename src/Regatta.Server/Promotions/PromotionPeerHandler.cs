using Regatta.Protocol.Peer;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Peers;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Promotions;

/// <summary>Answers other sites' requests that another node has received at a shared address, and has authorized.</summary>
internal sealed class PromotionPeerHandler(ServedTables tables, WitnessNodeVoter voter, TableRevisionInventory inventory)
    : IPeerRequestHandler
{
    public IEnumerable<PeerRoute> Routes =>
    [
        new(Kind.Vote, Vote),
        new(Kind.Inventory, _ => GetInventory()),
    ];

    private NodeResponse Vote(NodeRequest request)
    {
        tables.ThrowIfClosed();
        return new() { Vote = voter.Vote(request.Vote) };
    }

    private NodeResponse GetInventory()
    {
        tables.ThrowIfClosed();
        return new() { Inventory = inventory.GetLocal() };
    }
}
