using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Tables.Hosting;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Findings;

/// <summary>Reports which nodes of this site take part in it, and whether they are a majority. Thread-safe.</summary>
internal sealed class PeerFindings(IGroupHost groups, PeerRpcClient rpc, TableCatalogue catalogue, ServerOptions options)
    : INodeFindingSource, ISiteFindingSource, IReportPart
{
    public IEnumerable<HealthFinding> GetFindings() => HealthFindings.Of(Kind.Cloned, groups.PeerRpc.ClonedNodeWarnings);

    public IEnumerable<HealthFinding> GetFindings(NodeReports nodes)
    {
        SiteNode[] voters = [.. nodes.Members.Where(static node => node.Votes > 0)];
        int connectedCount = voters.Count(static node => node.IsConnected);
        if (voters.Length > 0 && connectedCount <= voters.Length / 2)
        {
            yield return HealthFindings.Of(
                Kind.NoMajority,
                $"no majority: node {options.RaftNodeId} reaches {connectedCount} of {voters.Length} nodes, itself included");
        }
        else if (catalogue.Group.LeaderNodeId == 0)
        {
            yield return HealthFindings.Of(Kind.NotReady, "the catalogue of tables has no leader");
        }

        foreach (long node in nodes.Unresponsive.Select(static node => (long)node.NodeId))
        {
            // A start can hang for ever, for example on a stalled disk, so it is a problem and not just a missed check.
            yield return nodes.FailedNodes.Contains(node)
                ? HealthFindings.Of(Kind.NodeUnreachable, $"node {node} does not answer: it is starting or stopping (see its /readyz)")
                : HealthFindings.Of(Kind.Unchecked, $"node {node} did not answer in time");
        }
    }

    public void AddToSiteReport(SiteReport report, NodeReports nodes)
    {
        report.Nodes = (uint)rpc.NodeIds.Length;
        report.NodesConnected = (uint)(rpc.NodeIds.Length - groups.PeerRpc.UnreachableNodeDescriptions.Length);
    }
}
