using Regatta.Protocol.V1Ext;
using Regatta.Storage.DataDirectory;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Findings;

/// <summary>Reports signs that this node's disk is failing. Thread-safe.</summary>
internal sealed class DiskFindings(NodeDirectory directory, TimeProvider time) : INodeFindingSource
{
    public IEnumerable<HealthFinding> GetFindings()
    {
        if (directory.LogDamage is { } damage)
            yield return HealthFindings.Of(Kind.DiskFailing, "the Raft log is damaged, and has not been repaired", damage);

        if (directory.Repairs.GetRecent(time.GetUtcNow()) is { Count: >= RepairHistory.RepairsPerDayToAlert } repairs)
        {
            yield return HealthFindings.Of(
                Kind.DiskFailing, $"damaged files were repaired {repairs.Count} times within a day", string.Join(", ", repairs.Distinct()));
        }
    }
}
