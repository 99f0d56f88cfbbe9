using System.Diagnostics.Metrics;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.DependencyInjection;
using Regatta.Api.Http;
using Regatta.Api.Transport;
using Regatta.Api.V1;
using Regatta.Node.Metrics;
using Regatta.Server.Composition;

namespace Regatta.Node.Composition;

/// <summary>The meters come from the node's own <see cref="IMeterFactory"/>, so nodes in the same process do not share them.</summary>
internal static class MetricsServiceRegistration
{
    public static IServiceCollection AddNodeMetrics(this IServiceCollection services) => services
        .AddSingleton(static provider => MetricsEndpoint.CreateRecordingExport(provider.Get<IMeterFactory>()))
        .AddSingleton(static provider => new GrpcCallMetrics(provider.Get<IMeterFactory>().Create(GrpcCallMetrics.MeterName)))
        .AddSingleton(static provider => provider.Create<ResourceMetrics>(provider.Get<GrpcPorts>().ClientPortConnections))
        .Add<TableMetrics>()
        .Add<NodeMetrics>()
        // Resolve MetricsEndpoint on each request to break a dependency cycle: the metrics depend on the ports, which depend on
        // EtcdHttpApi and NodeDiagnostics.
        .AddSingleton(static provider =>
            provider.Create<EtcdHttpApi>(new RequestDelegate(http => provider.Get<MetricsEndpoint>().ServeAsync(http))))
        .AddSingleton(static provider =>
            new NodeDiagnostics(() => provider.Get<MetricsEndpoint>().ReadAsync(), provider.Get<RecordingLoggerFactory>().GetMessages))
        .Add<StalenessGauge>()
        .Add<ReplicationMetrics>()
        .Add<MetricsEndpoint>();
}
