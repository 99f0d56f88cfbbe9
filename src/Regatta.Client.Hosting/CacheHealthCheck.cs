using Microsoft.Extensions.Diagnostics.HealthChecks;
using Regatta.Client.Caching;

namespace Regatta.Client.Hosting;

/// <summary>
/// Reports Degraded if a cache has a problem. It never reports Unhealthy, because one bad value or one lost site must not take every
/// instance of the application out of service.
/// </summary>
internal sealed class CacheHealthCheck(Func<CacheStatus> getStatus) : IHealthCheck
{
    public Task<HealthCheckResult> CheckHealthAsync(HealthCheckContext context, CancellationToken cancellationToken = default)
    {
        CacheStatus status = getStatus();
        Dictionary<string, object> data = new() { ["state"] = status.State.ToString(), ["revision"] = status.Revision };
        if (status.Staleness is { } staleness)
            data["stalenessSeconds"] = staleness.TotalSeconds;
        HealthStatus health = status.State == CacheState.Current ? HealthStatus.Healthy : HealthStatus.Degraded;
        return Task.FromResult(new HealthCheckResult(health, status.Problem, data: data));
    }
}
