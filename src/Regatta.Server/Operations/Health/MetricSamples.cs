using Regatta.Protocol.V1Ext;
using Regatta.Server.Kv;
using Regatta.Server.Sites.Reports;

namespace Regatta.Server.Operations.Health;

/// <summary>Turns this node's counters into rates, and keeps an hour of them. One thread adds samples; any thread may read.</summary>
internal sealed class MetricSamples(Traffic traffic, TimeProvider time)
{
    public static readonly TimeSpan Interval = TimeSpan.FromSeconds(10);

    private const int MostSites = 8;

    private static readonly int Capacity = (int)(TimeSpan.FromHours(1) / Interval);

    private volatile MetricSample[] _samples = [];
    private Totals? _previous;

    /// <summary>The samples of the last hour, oldest first.</summary>
    public IReadOnlyList<MetricSample> All => _samples;

    /// <summary>Adds a sample for the time since the previous call. The first call only reads the counters.</summary>
    public void Add(IEnumerable<SiteReport> sites)
    {
        Totals now = new(time.GetTimestamp(), traffic.Reads, traffic.Writes, traffic.WriteTime, Environment.CpuUsage.TotalTime);
        if (_previous is { } before && now.Timestamp > before.Timestamp)
            _samples = [.. _samples.TakeLast(Capacity - 1), Sample(before, now, sites)];
        _previous = now;
    }

    private MetricSample Sample(Totals before, Totals now, IEnumerable<SiteReport> sites)
    {
        TimeSpan elapsed = time.GetElapsedTime(before.Timestamp, now.Timestamp);
        long writes = now.Writes - before.Writes;
        MetricSample sample = new()
        {
            TimeMs = time.GetUtcNow().ToUnixTimeMilliseconds(),
            ReadsPerSecond = (now.Reads - before.Reads) / elapsed.TotalSeconds,
            WritesPerSecond = writes / elapsed.TotalSeconds,
            CpuCores = (now.Cpu - before.Cpu) / elapsed,
            MemoryBytes = (ulong)Environment.WorkingSet,
        };
        if (writes > 0)
            sample.WriteLatencyMs = (now.WriteTime - before.WriteTime).TotalMilliseconds / writes;
        sample.Sites.AddRange(sites.Where(static site => site.HasStalenessMs && !Diagnosis.IsSilent(site))
            .Select(AsReported).OrderByDescending(static site => site.StalenessMs).Take(MostSites));
        return sample;
    }

    /// <summary>
    /// Returns a site's staleness at the time of its report, by subtracting the report's age. Otherwise the graph would rise between
    /// reports and drop with each new one.
    /// </summary>
    private static SiteStaleness AsReported(SiteReport site) =>
        new() { Name = site.Name, StalenessMs = site.StalenessMs - Math.Min(site.AgeMs, site.StalenessMs) };

    /// <summary>The counters at one moment.</summary>
    private sealed record Totals(long Timestamp, long Reads, long Writes, TimeSpan WriteTime, TimeSpan Cpu);
}
