using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Health;

/// <summary>Says what is wrong with one subsystem of this node. The site's report names the nodes that have each finding.</summary>
/// <remarks>
/// Must be thread-safe, and must not wait or contact other nodes. Findings are sorted by kind, and then by the order in which their sources
/// were registered.
/// </remarks>
internal interface INodeFindingSource
{
    IEnumerable<HealthFinding> GetFindings();
}
