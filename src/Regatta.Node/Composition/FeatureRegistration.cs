using Microsoft.Extensions.DependencyInjection;
using Regatta.Api.RemoteSites;
using Regatta.Api.V1;
using Regatta.Node.Metrics;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Security.Connections;
using Regatta.Server.Composition;
using Regatta.Server.Features.Backups;
using Regatta.Server.Features.GoRegatta;
using Regatta.Server.Features.Purges;
using Regatta.Server.Features.Quotas;
using Regatta.Server.Features.Releases;
using Regatta.Server.Features.Releases.Judging;
using Regatta.Server.Features.Releases.Webhooks;
using Regatta.Server.Leadership;

namespace Regatta.Node.Composition;

/// <summary>Plugs each feature into the server, with its gRPC services, metrics and what it needs from the environment.</summary>
internal static class FeatureRegistration
{
    public static IServiceCollection AddFeatures(this IServiceCollection services, NodeOptions options, NodeEnvironment environment)
    {
        services
            .AddBackups(options.Backup)
            .AddSingleton<IFeatureService, BackupService>()
            .AddSingleton<IFeatureService, MaintenanceService>();
        services
            .AddGoRegatta()
            .AddSingleton(static provider => ((GrpcRemoteSites)provider.Get<IRemoteSiteClient>()).AsGoRegattaSite());
        services.AddPurges();
        services
            .AddQuotas()
            .AddSingleton<IFeatureService, QuotaService>()
            .Add<QuotaMetrics>();
        services
            .AddReleases()
            .AddSingleton<IFeatureService, ReleaseService>()
            // Checks never use the proxy, because its failure would count against the release.
            .AddWithHttp<ExternalCheckRunner>(() => CreatePlanHandler(proxy: null))
            .AddWithHttp<WebhookClient>(() => CreatePlanHandler(HttpsProxy.FromEnvironment))
            .AddSingleton(environment.SchemaEvaluator);
        return services;

        PlanHttpHandler CreatePlanHandler(HttpsProxy? proxy) =>
            new(options.ReleaseHostFilter(), filter => environment.NewHttpHandler(proxy, filter));
    }
}
