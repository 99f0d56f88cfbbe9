using Regatta.Protocol.V1Ext;
using Regatta.Server.Kv.Quotas;

namespace Regatta.Server.Operations.Health;

/// <summary>Finds the tables that are about to refuse writes because of their size quota.</summary>
internal static class QuotaFindings
{
    private const int NearlyFullPercent = 90;

    public static IEnumerable<HealthFinding> Collect(TableSizeMonitor sizes) => sizes.GetUsage()
        .Where(static quota => 100.0 * quota.UsedBytes / quota.MaxBytes >= NearlyFullPercent)
        .Select(static quota => new HealthFinding
        {
            Kind = HealthFinding.Types.Kind.Quota,
            Table = quota.Table,
            Message = $"table '{quota.Table}' uses at least {NearlyFullPercent}% of its quota",
            Detail = $"{quota.UsedBytes} of {quota.MaxBytes} bytes",
        });
}
