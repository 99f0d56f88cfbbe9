using Regatta.Protocol.V1Ext;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Findings;

/// <summary>Reports clocks that differ from this node's. Thread-safe.</summary>
internal sealed class ClockFindings(ClockSkewMonitor clocks, PeerRpcClient rpc, ServerOptions options)
    : INodeFindingSource, ISiteFindingSource
{
    public IEnumerable<HealthFinding> GetFindings()
    {
        if (clocks.Describe(ClockSkewMonitor.UpstreamPseudoNodeId) is { } skew)
            yield return HealthFindings.Of(Kind.ClockSkew, $"its clock is {skew} that of the upstream site");
    }

    public IEnumerable<HealthFinding> GetFindings(NodeReports nodes)
    {
        foreach (long node in rpc.PeerIds)
        {
            if (clocks.Describe(node) is { } skew)
                yield return HealthFindings.Of(Kind.ClockSkew, $"the clock of node {options.RaftNodeId} is {skew} that of node {node}");
        }
    }
}
