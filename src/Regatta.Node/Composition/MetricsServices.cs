using System.Diagnostics.Metrics;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.DependencyInjection;
using Regatta.Api.Http;
using Regatta.Api.Transport;
using Regatta.Api.V1;
using Regatta.Node.Metrics;

namespace Regatta.Node.Composition;

/// <summary>
/// Registers the node's metrics for dependency injection. The meters come from the node's own <see cref="IMeterFactory"/>, so nodes in the
/// same process do not share them.
/// </summary>
internal static class MetricsServices
{
    public static IServiceCollection AddNodeMetrics(this IServiceCollection services) => services
        .AddSingleton(static parts => MetricsEndpoint.Recorded(parts.Get<IMeterFactory>()))
        .AddSingleton(static parts => new CallStatistics(parts.Get<IMeterFactory>().Create(CallStatistics.MeterName)))
        .AddSingleton(static parts => parts.Create<ResourceMetrics>(parts.Get<GrpcPorts>().Clients))
        .Add<TableMetrics>().Add<NodeMetrics>()
        // Resolve MetricsEndpoint on each request to break a dependency cycle: the metrics depend on the ports, which depend on
        // EtcdHttpApi and NodeDiagnostics.
        .AddSingleton(static parts => parts.Create<EtcdHttpApi>(new RequestDelegate(http => parts.Get<MetricsEndpoint>().ServeAsync(http))))
        .AddSingleton(static parts => new NodeDiagnostics(() => parts.Get<MetricsEndpoint>().ReadAsync(), parts.Get<RecentLog>().Read))
        .Add<StalenessGauge>().Add<FollowingMetrics>().Add<QuotaMetrics>().Add<MetricsEndpoint>();
}
