using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Leadership;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Feed;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Relays;
using Regatta.Server.Replication.Routing;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication;

internal static class SiteReplicationServices
{
    public static IServiceCollection AddReplication(this IServiceCollection services) => services
        .Add<SiteFollower>()
        .Add<ReplicationAdmin>()
        .AddAs<IPeerRequestHandler, FollowerPeerHandler>()
        .Add<UpstreamSnapshotFetcher>()
        .Add<UpstreamHistorySource>()
        .Add<ReplicationSource>()
        .Add<TableRequestHandler>()
        .Add<InitialSyncTracker>()
        .Add<RevocationSafeSnapshotSource>()
        .Add<PeerWatermarkProbe>()
        .Add<UpstreamWatermarkProbe>()
        .Add<WatermarkCollector>()
        .Add<WatermarkRefresher>()
        .AddAs<IPeerRequestHandler, WatermarkPeerHandler>()
        .Add<FollowerStreamServer>()
        .Add<SharedFeedRegistry>()
        .Add<SnapshotCompression>()
        .Add<WatermarkRoundCache>()
        .AddAs<IUpstreamSource, NativeUpstreamSource>()
        .AddSingleton(static provider => provider.Create<WatermarkMessages>(provider.Get<TableCatalogue>().HistoryId))
        .AddSingleton(static provider =>
        {
            (SiteLeadership leadership, UpstreamWatermarkProbe probe) =
                (provider.Get<SiteLeadership>(), provider.Get<UpstreamWatermarkProbe>());
            TableCatalogue catalogue = provider.Get<TableCatalogue>();
            return new ReadFreshnessGate(
                provider.Get<WriteGate>().CanWrite, () => leadership.IsLeaderSite ? null : probe, () => catalogue.UpstreamKind,
                () => leadership.LatestEpoch, provider.Get<TimeProvider>());
        })
        .Add<DiscardedTableBreakRequester>()
        .Add<ExcludedTableEraser>()
        .Add<UpstreamRoutes>()
        .Add<UpstreamSelector>()
        .Add<SpareUpstreamConnections>()
        .Add<UpstreamOfferExchange>()
        .Add<RelayRequestHandler>()
        .Add<ReplicationCycleDetector>()
        .AddAs<IPeerRequestHandler, TracePeerHandler>()
        .Add<ReplicationServeGate>()
        .Add<CallRelayPolicy>()
        .Add<LeaderSiteRouter>()
        .Add<SessionConsistency>()
        .Add<ForwardedCallAdmission>()
        .Add<ReplicationWaiter>()
        .Add<FollowerHistoryCheck>()
        .Add<ClientHistoryCheck>()
        .AddAs<IWriteForwarder, NativeWriteForwarder>();
}
