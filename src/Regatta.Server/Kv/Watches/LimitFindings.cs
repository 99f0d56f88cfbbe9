using Regatta.Protocol.V1Ext;
using Regatta.Server.Health;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Watches;

/// <summary>Finds the limits at which this node refuses clients. Thread-safe.</summary>
/// <param name="describePortLimits">Describes the limits that the listening ports have reached.</param>
internal sealed class LimitFindings(Func<IEnumerable<string>> describePortLimits, WatchHub watches, ServerOptions options)
    : INodeFindingSource
{
    public IEnumerable<HealthFinding> GetFindings()
    {
        List<string> limits = [.. describePortLimits()];
        if (watches.Limit.IsReached)
            limits.Add($"watches use at least 90% of limits.max-watches, which is {options.MaxWatches}");
        return HealthFindings.Of(HealthFinding.Types.Kind.LimitReached, limits);
    }
}
