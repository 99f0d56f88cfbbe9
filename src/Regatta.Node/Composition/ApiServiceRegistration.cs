using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Regatta.Api.Etcd;
using Regatta.Api.Http.Kv;
using Regatta.Api.Messages;
using Regatta.Api.RemoteSites;
using Regatta.Api.Replication;
using Regatta.Api.Transport;
using Regatta.Api.V1;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Protocol.Channels;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Composition;
using Regatta.Server.Kv;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Routing;

namespace Regatta.Node.Composition;

internal static class ApiServiceRegistration
{
    public static IServiceCollection AddApi(
        this IServiceCollection services, NodeOptions options, bool followsGoRegatta, OpenChannel? openChannel) => services
        .Add<CallGuard>()
        .Add<StreamShutdownCanceller>()
        .Add<HealthService>()
        .Add<StalenessTrailers>()
        .Add<KvHttpHandlers>()
        .Add<WatchPositions>()
        .Add<ResumeTokens>()
        .Add<SlowRequestLog>()
        .Add<V1Services>()
        .Add<KvService>()
        .Add<LeaseService>()
        .Add<TablesService>()
        .Add<SiteService>()
        .Add<AccessService>()
        .Add<RenewableStreams>()
        .Add<HistoryService>()
        .Add<ImportService>()
        .Add<DryRunMethods>()
        .Add<InvitationsService>()
        .AddSingleton(provider => provider.Create<ClusterService>(
            () => OptionCatalog.GetEffectiveValues(options with { LogLevel = provider.Get<ReloadableSettings>().LogLevel })
                .Select(static option => new EffectiveNodeOption(option.Key, OptionCatalog.Find(option.Key)!.Type, option.Value))))
        .Add<EtcdServiceFactory>()
        .Add<EtcdForwardedService>()
        .Add<ReplicationLogService>()
        .Add<SnapshotService>()
        .Add<ReplicationMetadataService>()
        .AddSingleton(provider => new SiteChannels(
            GroupHostFactory.OpenLeaderSiteChannels(
                options, provider.Get<NodeCertificates>(), followsGoRegatta, provider.Get<TimeProvider>(), openChannel)))
        .AddSingleton<IRemoteSiteClient>(provider => new GrpcRemoteSites(
            provider.Get<SiteChannels>().Upstream, provider.Get<SiteChannels>().LeaderSite,
            provider.Get<NodeCertificates>().InterSiteCertificates, options,
            provider.Get<TimeProvider>(), openChannel, address => provider.Get<SiteNodeRegistry>().IsLocalSiteAddress(address))
        {
            Leadership = provider.Get<SiteLeadership>(),
        })
        .Add<LeaderSiteCallRunner>()
        .AddSingleton<ILeaderSiteForwarder, GrpcLeaderSiteForwarder>()
        .AddSingleton(static provider => new PortCallPolicy(provider.Get<CallGuard>(), V1Errors.StatusOf)
        {
            NodeStopping = provider.Get<IHostApplicationLifetime>().ApplicationStopping,
            SlowRequests = provider.Get<SlowRequestLog>(),
            HotKeys = provider.Get<HotKeyTracker>(),
            OidcIssuers = provider.GetService<OidcIssuerRegistry>(),
            RenewableStreams = provider.Get<RenewableStreams>(),
            AuthenticationCheck = new ClientAuthenticationCheck(provider.Get<Authorizer>()),
        })
        .Add<ReplicationServices>()
        .Add<GrpcServers>()
        .Add<EtcdPorts>()
        .Add<GrpcPorts>()
        .AddHostedService(static provider => provider.Get<GrpcPorts>());
}
