using System.Diagnostics.Metrics;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Quotas;

namespace Regatta.Node.Metrics;

internal sealed class QuotaMetrics(TableSizeMonitor sizes, QuotaCheck check)
{
    public void AddTo(Meter meter)
    {
        meter.CreateObservableGauge(
            "regatta_table_quota_bytes", () => MeasureTables(static quota => quota.MaxBytes), null,
            "Size quota of the table in bytes. Only for tables with a quota, at the leader site.");
        meter.CreateObservableGauge(
            "regatta_table_quota_used_bytes", () => MeasureTables(static quota => quota.UsedBytes), null,
            "Bytes that count against the table's size quota. Only for tables with a quota, at the leader site.");
        meter.CreateObservableCounter(
            "regatta_quota_refusals", MeasureRefusals, null, "Writes that this node refused, by the kind of quota: size or rate.");
    }

    private static Measurement<long> Measure(long value, string label, string text) =>
        new(value, KeyValuePair.Create(label, (object?)text));

    private IEnumerable<Measurement<long>> MeasureTables(Func<SizeQuota, long> value) =>
        sizes.GetUsage().Where(static quota => quota.HasUsedBytes).Select(quota => Measure(value(quota), "table", quota.Table));

    private IEnumerable<Measurement<long>> MeasureRefusals() =>
        [Measure(check.SizeRefusalCount, "quota", "size"), Measure(check.RateRefusalCount, "quota", "rate")];
}
