using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Health;
using Regatta.Server.Peers;

namespace Regatta.Server.Features.Purges;

/// <summary>Reports where this node and its site might still hold purged history. Thread-safe.</summary>
internal sealed class PurgeReportPart(PurgeRemnantFinder remnants, PeerRpcClient rpc) : IReportPart
{
    public void AddToNodeReport(NodeHealth report) => report.Purges = remnants.CreateReport();

    public void AddToSiteReport(SiteReport report, NodeReports nodes)
    {
        IEnumerable<long> ids = rpc.NodeIds.Union(nodes.Members.Select(static node => (long)node.NodeId));
        report.Purges = PurgeReports.MergeNodes(nodes.Local.Purges, ids.Select(id => (id, nodes.ByNode.GetValueOrDefault(id)?.Purges)));
    }
}
