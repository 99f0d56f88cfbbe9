using Microsoft.Extensions.DependencyInjection;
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
using Regatta.Server.Sites;
using Regatta.Server.Sites.Routing;

namespace Regatta.Node.Composition;

/// <summary>Registers the components of Regatta.Api, and the ports that serve them, for dependency injection.</summary>
internal static class ApiServices
{
    public static IServiceCollection AddApi(
        this IServiceCollection services, NodeOptions options, bool followsGoRegatta, OpenChannel? open) => services
        .Add<CallGuard>().Add<OpenStreams>().Add<HealthService>().Add<StalenessTrailers>().Add<KvHandlers>()
        .Add<V1Services>().Add<KvService>().Add<LeaseService>().Add<TablesService>().Add<SiteService>()
        .Add<AccessService>().Add<BackupService>().Add<HistoryService>().Add<ImportService>().Add<MaintenanceService>()
        .Add<QuotaService>()
        .Add<ReleaseService>()
        .Add<InvitationsService>()
        .AddSingleton(parts => parts.Create<ClusterService>(
            () => OptionCatalog.Effective(options with { LogLevel = parts.Get<ReloadableSettings>().LogLevel })
                .Select(static option => new OptionValue(option.Key, OptionCatalog.Find(option.Key)!.Type, option.Value))))
        .Add<EtcdServices>().Add<EtcdForwardedService>().Add<LogService>().Add<SnapshotService>().Add<MetadataService>()
        .AddSingleton(parts => new SiteChannels(
            GroupHosting.LeaderSiteChannels(options, parts.Get<NodeCertificates>(), followsGoRegatta, parts.Get<TimeProvider>(), open),
            GroupHosting.LeaderSiteChannels(options, parts.Get<NodeCertificates>(), followsGoRegatta, parts.Get<TimeProvider>(), open)))
        .AddSingleton<IRemoteSites>(parts => new GrpcRemoteSites(
            parts.Get<SiteChannels>().Upstream, parts.Get<SiteChannels>().LeaderSite, parts.Get<NodeCertificates>().LeaderSite, options,
            parts.Get<TimeProvider>(), open, address => parts.Get<EpochGossip>().IsOfOwnSite(address))
        {
            Leadership = parts.Get<SiteLeadership>(),
        })
        .Add<LeaderSiteCalls>()
        .AddSingleton<IForwarder, GrpcForwarder>()
        .AddSingleton(static parts => new Port(parts.Get<CallGuard>(), V1Errors.StatusOf)
        {
            IdTokens = parts.GetService<Issuers>(),
            Strangers = new ClientStrangers(parts.Get<Authorizer>()),
        })
        .Add<ReplicationServices>().Add<GrpcServers>().Add<EtcdPorts>().Add<GrpcPorts>()
        .AddHostedService(static parts => parts.Get<GrpcPorts>());
}
