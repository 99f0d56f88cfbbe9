using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Findings;

/// <summary>Reports the background loops that keep failing. Thread-safe.</summary>
internal sealed class LoopFindings(FailingLoops loops) : INodeFindingSource
{
    public IEnumerable<HealthFinding> GetFindings() =>
        loops.List().Select(static loop => HealthFindings.Of(Kind.Other, $"background work keeps failing: {loop.Component}", loop.Error));
}
