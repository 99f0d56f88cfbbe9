using Regatta.Protocol.Peer;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Peers;

/// <summary>
/// Lets other sites ask one particular node of a site whose nodes share the address of a load balancer. The request names the node, and
/// the node that receives it passes it on. Thread-safe.
/// </summary>
internal sealed class SharedAddressForwarder(PeerRpcClient rpc, ServerOptions options)
{
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(2);

    // A node creates and syncs its voter record when it is first queried. No lease waits for a query.
    private static readonly TimeSpan VoterQueryTimeout = TimeSpan.FromSeconds(10);

    /// <summary>The <c>node_id</c> of a request for this node: 0 if it has an address of its own.</summary>
    public static ulong TargetNodeIdOf(SiteNodeRecord node, IEnumerable<SiteNodeRecord> nodes)
    {
        if (!nodes.Any(other => other.Site == node.Site && other.Address == node.Address && other.NodeId != node.NodeId))
            return 0;
        return (ulong)node.NodeId;
    }

    public bool IsForPeer(ulong nodeId) => nodeId != 0 && nodeId != (ulong)options.RaftNodeId;

    /// <exception cref="ServerException">The peer does not answer, or fails.</exception>
    public async Task<NodeResponse> ForwardAsync(ulong nodeId, NodeRequest request, CancellationToken cancellationToken)
    {
        TimeSpan timeout = request.Vote is { Kind: Kind.Query } ? VoterQueryTimeout : PeerTimeout;
        NodeResponse? response = null;
        if (rpc.PeerIds.Contains((long)nodeId))
            response = await rpc.TryCallAsync((long)nodeId, request, timeout, cancellationToken);
        if (response is not { Refusal: null })
        {
            throw ServerError.Unavailable(response?.Refusal.Message ?? $"node {options.RaftNodeId} cannot reach node {nodeId}")
                .ToException();
        }

        return response;
    }
}
