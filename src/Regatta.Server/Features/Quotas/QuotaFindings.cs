using Regatta.Protocol.V1Ext;
using Regatta.Server.Health;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Features.Quotas;

/// <summary>Finds the tables that are about to refuse writes because of their size quota. Thread-safe.</summary>
internal sealed class QuotaFindings(TableSizeMonitor sizes) : ISiteFindingSource
{
    private const int NearlyFullPercent = 90;

    public IEnumerable<HealthFinding> GetFindings(NodeReports nodes) => sizes.GetUsage()
        .Where(static quota => 100.0 * quota.UsedBytes / quota.MaxBytes >= NearlyFullPercent)
        .Select(static quota => new HealthFinding
        {
            Kind = Kind.Quota,
            Table = quota.Table,
            Message = $"table '{quota.Table}' uses at least {NearlyFullPercent}% of its quota",
            Detail = $"{quota.UsedBytes} of {quota.MaxBytes} bytes",
        });
}
