using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Health;

/// <summary>Says what is wrong with one subsystem of the site as a whole. Only the node that checks the site asks it.</summary>
/// <remarks>Must be thread-safe, and must not wait. Its findings come before the nodes' findings of the same kind.</remarks>
internal interface ISiteFindingSource
{
    IEnumerable<HealthFinding> GetFindings(NodeReports nodes);
}
