using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Health;

/// <summary>What the nodes of this site have answered in one health check.</summary>
/// <param name="Members">The site's nodes, as this node sees them.</param>
/// <param name="ByNode">The reports of the nodes that have answered, by node id. Includes this node's.</param>
/// <param name="Local">This node's report.</param>
/// <param name="FailedNodes">The nodes for which the request has failed, as opposed to timing out.</param>
internal sealed record NodeReports(
    IReadOnlyList<SiteNode> Members, IReadOnlyDictionary<long, NodeHealth> ByNode, NodeHealth Local, IReadOnlyList<long> FailedNodes)
{
    public IEnumerable<NodeHealth> All => ByNode.Values;

    /// <summary>The nodes that are connected, but have not answered.</summary>
    public IEnumerable<SiteNode> Unresponsive => Members.Where(node => node.IsConnected && !ByNode.ContainsKey((long)node.NodeId));
}
