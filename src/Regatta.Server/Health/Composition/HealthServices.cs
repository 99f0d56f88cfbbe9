using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Health.Checks;
using Regatta.Server.Health.Findings;
using Regatta.Server.Health.Reports;

namespace Regatta.Server.Health.Composition;

internal static class HealthServices
{
    public static IServiceCollection AddHealth(this IServiceCollection services) => services
        .Add<ServingFindings>()
        .Add<PeerFindings>()
        .Add<LoopFindings>()
        .Add<DiskFindings>()
        .Add<ClockFindings>()
        .Add<AccessFindings>()
        .AddAs<IReportPart, FreezeWarnings>()
        .Add<NodeReadiness>()
        .Add<SiteHealthQueries>()
        .Add<TablePositionTracker>()
        .Add<RevisionPropagationCheck>()
        .Add<HealthRequestHandler>()
        .Add<ClockSkewMonitor>()
        .Add<HealthReportCache>()
        .Add<PeerReportSync>()
        .Add<UpstreamReportFetcher>()
        .Add<DownstreamReportHandler>()
        .Add<SiteWideHealthCheck>()
        .Add<NodeHealthCheck>()
        .Add<LeaderBalancer>()
        .Add<NodeStallMonitor>();
}
