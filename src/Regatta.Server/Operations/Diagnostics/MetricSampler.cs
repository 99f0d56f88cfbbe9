using Regatta.Protocol.V1Ext;
using Regatta.Server.Health.Reports;
using Regatta.Server.Kv;

namespace Regatta.Server.Operations.Diagnostics;

/// <summary>Turns this node's counters into rates, and keeps an hour of them. One thread adds samples; any thread may read.</summary>
internal sealed class MetricSampler(TrafficCounters traffic, TimeProvider time)
{
    public static readonly TimeSpan Interval = TimeSpan.FromSeconds(10);

    private const int MaxSitesPerSample = 8;

    private static readonly int MaxSamples = (int)(TimeSpan.FromHours(1) / Interval);

    private volatile MetricSample[] _samples = [];
    private CounterSnapshot? _previousCounters;

    /// <summary>The samples of the last hour, oldest first.</summary>
    public IReadOnlyList<MetricSample> LastHourSamples => _samples;

    /// <summary>Adds a sample for the time since the previous call. The first call only reads the counters.</summary>
    public void Add(IEnumerable<SiteReport> sites)
    {
        CounterSnapshot current = new(
            time.GetTimestamp(), traffic.ReadCount, traffic.WriteCount, traffic.TotalWriteTime, traffic.WriteLatencies.Snapshot(),
            Environment.CpuUsage.TotalTime);
        if (_previousCounters is { } previous && current.Timestamp > previous.Timestamp)
            _samples = [.. _samples.TakeLast(MaxSamples - 1), CreateSample(previous, current, sites)];
        _previousCounters = current;
    }

    private MetricSample CreateSample(CounterSnapshot previous, CounterSnapshot current, IEnumerable<SiteReport> sites)
    {
        TimeSpan elapsed = time.GetElapsedTime(previous.Timestamp, current.Timestamp);
        long writes = current.WriteCount - previous.WriteCount;
        MetricSample sample = new()
        {
            TimeMs = time.GetUtcNow().ToUnixTimeMilliseconds(),
            ReadsPerSecond = (current.ReadCount - previous.ReadCount) / elapsed.TotalSeconds,
            WritesPerSecond = writes / elapsed.TotalSeconds,
            CpuCores = (current.CpuTime - previous.CpuTime) / elapsed,
            MemoryBytes = (ulong)Environment.WorkingSet,
        };
        if (writes > 0)
            sample.WriteLatencyMs = (current.WriteTime - previous.WriteTime).TotalMilliseconds / writes;
        if (LatencyHistogram.Percentile(previous.WriteLatencies, current.WriteLatencies, 50) is { } median)
            sample.WriteLatencyP50Ms = median.TotalMilliseconds;
        if (LatencyHistogram.Percentile(previous.WriteLatencies, current.WriteLatencies, 99) is { } tail)
            sample.WriteLatencyP99Ms = tail.TotalMilliseconds;
        sample.Sites.AddRange(sites.Where(static site => site.HasStalenessMs && !HealthDiagnosis.IsSilent(site))
            .Select(StalenessAtReport).OrderByDescending(static site => site.StalenessMs).Take(MaxSitesPerSample));
        return sample;
    }

    /// <summary>Subtracts the report's age. Otherwise the graph would rise between reports and drop with each new one.</summary>
    private static SiteStaleness StalenessAtReport(SiteReport site) =>
        new() { Name = site.Name, StalenessMs = site.StalenessMs - Math.Min(site.AgeMs, site.StalenessMs) };

    private sealed record CounterSnapshot(
        long Timestamp, long ReadCount, long WriteCount, TimeSpan WriteTime, long[] WriteLatencies, TimeSpan CpuTime);
}
