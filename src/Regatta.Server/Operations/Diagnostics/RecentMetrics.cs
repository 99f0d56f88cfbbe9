using Microsoft.Extensions.Logging;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Health.Reports;
using Regatta.Server.Kv;

namespace Regatta.Server.Operations.Diagnostics;

/// <summary>Samples a few metrics of this node, so that the web console can draw the last hour without Prometheus. Thread-safe.</summary>
internal sealed class RecentMetrics(TrafficCounters traffic, SiteHealthQueries reports, TimeProvider time, ILogger<RecentMetrics> logger)
{
    private readonly MetricSampler _sampler = new(traffic, time);

    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(SampleAsync, MetricSampler.Interval, time, logger, cancellationToken);

    /// <summary>The caller is responsible for authorization.</summary>
    public RecentMetricsResponse Read() => new() { Samples = { _sampler.LastHourSamples } };

    private Task SampleAsync(CancellationToken cancellationToken)
    {
        _sampler.Add(reports.ListCached().Sites);
        return Task.CompletedTask;
    }
}
