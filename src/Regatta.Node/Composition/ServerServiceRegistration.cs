using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Features.Releases;
using Regatta.Server.Health;
using Regatta.Server.Health.Checks;
using Regatta.Server.Health.Findings;
using Regatta.Server.Health.Reports;
using Regatta.Server.Kv;
using Regatta.Server.Kv.Conditional;
using Regatta.Server.Kv.History;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Lifecycle;
using Regatta.Server.Membership;
using Regatta.Server.Membership.Joining;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Diagnostics;
using Regatta.Server.Operations.Imports;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Promotions;
using Regatta.Server.Promotions.Gossip;
using Regatta.Server.Replication.Feed;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Relays;
using Regatta.Server.Replication.Routing;
using Regatta.Server.Replication.Staleness;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;

namespace Regatta.Node.Composition;

/// <summary>Background tasks start in the order of registration, and stop in reverse.</summary>
internal static class ServerServiceRegistration
{
    public static IServiceCollection AddServer(this IServiceCollection services, NodeOptions options) => services
        .AddSingleton(provider => new CallDeadlinePool(options.ApiDefaultDeadline, provider.Get<TimeProvider>())
        {
            GetStallError = provider.Get<NodeStallDetector>().GetStallError,
        })
        .AddTables()
        .AddMembers(options)
        .AddSites()
        .AddAccess(options)
        .AddSignIn([.. options.AllIssuers])
        .AddJoining(options)
        .AddRelays()
        .AddWitnesses()
        .AddPromotions()
        .AddKeyValue()
        .AddFindings()
        .AddAdministration(options)
        .AddReleases();

    private static IServiceCollection AddTables(this IServiceCollection services) => services
        .Add<TablesStartup>()
        .Add<LeaderChangeNotifier>()
        .Add<EpochAnnouncementStore>()
        .Add<WitnessLease>()
        .Add<WriteGate>()
        .AddSingleton(static provider => new ServedTables
        {
            CatalogueInitialSync = provider.Get<InitialSyncStore>().Get(CatalogueKeys.CatalogueGroupId),
            HadCatalogueBeforeResync = provider.Get<InitialSyncStore>().HadCatalogueBeforeResync,
        })
        .Add<TableReconciler>()
        .Add<ReconciledTables>()
        .Add<StartupLeadershipTransfer>()
        .AddSingleton(static provider =>
        {
            NodeIdentity identity = provider.Get<NodeDirectory>().Identity;
            return provider.Create<SiteLeadership>(new SiteState(identity.SiteId, identity.LeadsFirstEpoch, identity.PredecessorEpoch));
        })
        .AddStartStep<IServiceProvider>(static (provider, _) =>
        {
            provider.Get<ISitePeerRpc>().SetHandler(provider.Get<TableDeletionFence>().HandleWhileStartingAsync);
            return Task.CompletedTask;
        })
        .AddStartStep<TablesStartup>(static (tables, token) => tables.OpenTablesAsync(token));

    private static IServiceCollection AddMembers(this IServiceCollection services, NodeOptions options) => services
        .Add<PeerRpcClient>()
        .Add<NodeAdminClient>()
        .Add<NodeAddresses>()
        .Add<TableHashing>()
        .AddAs<IPeerRequestHandler, NodeInfoPeerHandler>()
        .AddAs<IPeerRequestHandler, TableHashPeerHandler>()
        .Add<ReplicaHashComparison>()
        .Add<DryRunProposals>()
        .Add<TableCapacityCheck>()
        .AddSingleton<INodeAdminClient>(static provider => provider.Get<NodeAdminClient>())
        .AddSingleton(provider => provider.Create<MembershipAdmin>(
            (IEnumerable<KeyValuePair<long, string>> nodes) =>
                SecurityOptionsValidator.ValidateWithNodes(options, nodes).FirstOrDefault()));

    private static IServiceCollection AddSites(this IServiceCollection services) => services
        .Add<EpochGossip>()
        .Add<TableMarkerProposer>()
        .Add<SiteFollower>()
        .Add<ReplicationAdmin>()
        .AddAs<IPeerRequestHandler, FollowerPeerHandler>()
        .Add<UpstreamSnapshotFetcher>()
        .Add<ReplicationSource>()
        .Add<TableRequestHandler>()
        .Add<HistoryBreakProposer>()
        .Add<HistoryBreakRequestHandler>()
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
        .Add<RoundTripTracker>()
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
        .AddLoop<SiteFollower>(static follower => follower.RunAsync)
        .AddLoop<InitialSyncTracker>(static initialSync => initialSync.RunAsync)
        .Add<GossipScheduler>()
        .Add<GossipRequestHandler>()
        .Add<SiteReachabilityProbe>()
        .Add<StandbyReachabilityMonitor>()
        .Add<SuccessorReachabilityCheck>()
        .AddLoop<StandbyReachabilityMonitor>(static monitor => monitor.RunAsync)
        .AddLoop<GossipScheduler>(static gossip => gossip.RunAsync)
        .AddLoop<TableMarkerProposer>(static markers => markers.RunAsync)
        .Add<InterruptedRestoreResolver>()
        .AddLoop<InterruptedRestoreResolver>(static resolver => resolver.RunAsync)
        .Add<DiscardedTableBreakRequester>()
        .AddLoop<DiscardedTableBreakRequester>(static requester => requester.RunAsync)
        .AddLoop<WatermarkRoundCache>(static rounds => rounds.RunAsync);

    private static IServiceCollection AddAccess(this IServiceCollection services, NodeOptions options) => services
        .AddSingleton(provider => new AuditLog(options.AuditFile, options.AuditWrites, provider.Get<ILogger<AuditLog>>()))
        .Add<AccessPolicyCache>()
        .AddSingleton(provider => new Authorizer(
            provider.Get<AccessPolicyCache>(), options.AuditFile.Length > 0 ? provider.Get<AuditLog>() : null, options,
            provider.Get<TimeProvider>()))
        .AddSingleton(static provider =>
            new PromotionRights(
                provider.Get<NodeCertificates>().InterSiteCertificates, provider.Get<AccessPolicyCache>().CheckPromoteRight))
        .AddSingleton(static provider => provider.Create<AccessWriter>(() => provider.Get<NodeCertificates>().LocalKeyHashes))
        .Add<LeaseAuthorizer>()
        .Add<AccessAdmin>()
        .Add<SitePlacements>()
        .Add<RevocationRequestHandler>()
        .Add<SiteAdmin>()
        .Add<ExcludedTableEraser>()
        .AddLoop<ExcludedTableEraser>(static eraser => eraser.RunAsync)
        .AddLoop<AccessPolicyCache>(static policies => policies.RunStoredTokenExpiryChecksAsync)
        .AddLoop<AccessPolicyCache>(static policies =>
        {
            policies.Load();
            return policies.RunAsync;
        });

    private static IServiceCollection AddSignIn(this IServiceCollection services, OidcOptions[] issuers)
    {
        if (issuers.Length == 0)
            return services;
        return Enumerable.Range(0, issuers.Length)
            .Aggregate(services, static (collection, index) => collection.AddLoop<OidcIssuerRegistry>(all => all.KeyCaches[index].RunAsync))
            .AddSingleton(static _ => OidcIssuerClient.Create())
            .AddSingleton(provider => new OidcIssuerRegistry(
                issuers, issuer => provider.Create<IssuerKeyCache>(issuer, provider.Get<NodeDirectory>().OidcKeysPathOf(issuer.Name)),
                provider.Get<TimeProvider>()))
            .AddLoop<AccessPolicyCache>(static policies => policies.RunIdTokenExpiryChecksAsync);
    }

    private static IServiceCollection AddJoining(this IServiceCollection services, NodeOptions options) => services
        .Add<SiteInviter>()
        .Add<JoinTokenRedemption>()
        .AddSingleton(provider => provider.Create<ReplicationPortAdmission>(options.Tls.ReplicationClientAuth))
        .AddSingleton(provider =>
        {
            NodeCertificates certificates = provider.Get<NodeCertificates>();
            return new JoinCertificateIssuer(
                certificates.InterSiteCertificates, certificates.ApiSecurity?.Certificates, options.Join, provider.Get<TimeProvider>());
        })
        .AddSingleton(static provider => provider.Create<TrustedCaComparison>(provider.Get<NodeCertificates>().InterSiteCertificates))
        .AddLoop<IServiceProvider>(static provider => token => provider.Get<SiteJoinClient>().RunRenewalsAsync(
            provider.Get<EpochGossip>().PromotableSiteAddresses, provider.Get<ServedTables>().TablesPublished,
            provider.Get<TrustedCaComparison>().DifferFromLeaderSite, token));

    /// <summary>Findings of the same kind are listed in the order of their sources.</summary>
    private static IServiceCollection AddFindings(this IServiceCollection services) => services
        .Add<ServingFindings>()
        .Add<PeerFindings>()
        .Add<LeadershipFindings>()
        .Add<LoopFindings>()
        .Add<DiskFindings>()
        .Add<ClockFindings>()
        .Add<AccessFindings>()
        .AddSingleton(static provider => provider.Create<CertificateFindings>(() => provider.Get<NodeCertificates>().ExpiryByFile))
        .AddSingleton(static provider => provider.Create<LimitFindings>(() => provider.Get<PortFactory>().DescribeReachedLimits()))
        .AddNodeFindings<ServingFindings>()
        .AddNodeFindings<PeerFindings>()
        .AddNodeFindings<TableRepairs>()
        .AddNodeFindings<LeadershipFindings>()
        .AddNodeFindings<CertificateFindings>()
        .AddNodeFindings<LoopFindings>()
        .AddNodeFindings<DiskFindings>()
        .AddNodeFindings<LimitFindings>()
        .AddNodeFindings<ClockFindings>()
        .AddNodeFindings<AccessFindings>()
        .AddSiteFindings<PeerFindings>()
        .AddSiteFindings<ClockFindings>()
        .AddSiteFindings<ServingFindings>()
        .AddReportPart<ServingFindings>()
        .AddReportPart<PeerFindings>()
        .AddReportPart<CertificateFindings>()
        .AddReportPart<TrustedCaComparison>()
        .AddReportPart<StandbyReachabilityMonitor>();

    private static IServiceCollection AddRelays(this IServiceCollection services) => services
        .Add<UpstreamRoutes>()
        .Add<UpstreamSelector>()
        .Add<UpstreamOfferExchange>()
        .Add<RelayRequestHandler>()
        .Add<ReplicationCycleDetector>()
        .AddAs<IPeerRequestHandler, TracePeerHandler>()
        .Add<ReplicationServeGate>()
        .Add<CallRelayPolicy>()
        .AddSingleton(static provider => provider.Create<RelayConsentSigner>(provider.Get<NodeCertificates>().InterSiteCertificates))
        .AddLoop<UpstreamSelector>(static selector => selector.RunAsync)
        .AddLoop<UpstreamSelector>(static selector => selector.RunNodeSelectionAsync)
        .AddLoop<ReplicationServeGate>(static gate => gate.RunAsync);

    private static IServiceCollection AddWitnesses(this IServiceCollection services) => services
        .Add<SharedAddressForwarder>()
        .Add<WitnessNodeVoter>()
        .Add<WitnessPollFactory>()
        .Add<WitnessLeaseRenewer>()
        .Add<PromotionCampaign>()
        .Add<WitnessReconfiguration>()
        .Add<WitnessAdmin>()
        .AddLoop<WitnessLeaseRenewer>(static renewal => renewal.RunAsync)
        .AddLoop<WitnessReconfiguration>(static changes => changes.RunAsync);

    private static IServiceCollection AddPromotions(this IServiceCollection services) => services
        .Add<SitePromoter>()
        .Add<PromotionChecks>()
        .Add<HandoverRequester>()
        .Add<HandoverHandler>()
        .Add<PromotionRequestHandler>()
        .Add<CatalogueEpochWriter>()
        .Add<EpochConflictTracker>()
        .Add<RecoveryDriver>()
        .Add<StartupCheck>()
        .Add<StartupSiteSurvey>()
        .Add<TableRevisionInventory>()
        .Add<InventoryRequestHandler>()
        .Add<PromotionCatchUp>()
        .AddAs<IPeerRequestHandler, PromotionPeerHandler>()
        .AddDefault<ITakeover, NoTakeover>();

    private static IServiceCollection AddKeyValue(this IServiceCollection services) => services
        .Add<LeaderSiteRouter>()
        .Add<SessionConsistency>()
        .Add<ForwardedCallAdmission>()
        .Add<ReplicationWaiter>()
        .Add<FollowerHistoryCheck>()
        .Add<HotKeyTracker>()
        .Add<ClientHistoryCheck>()
        .Add<WatchStartCheck>()
        .Add<TrafficCounters>()
        .Add<WritePipeline>()
        .Add<LeaderSiteWrites>()
        .Add<ForwardedWrites>()
        .AddAs<IWriteForwarder, NativeWriteForwarder>()
        .Add<WriteOriginStamper>()
        .Add<ReadOnlyCheck>()
        .AddDefault<IWriteGuard, NoWriteGuard>()
        .AddDefault<IWriteLimiter, NoWriteLimiter>()
        .Add<TableImports>()
        .Add<ImportSnapshotLoader>()
        .Add<TableReplacements>()
        .Add<TableInstaller>()
        .AddDefault<IRestoreGuard, NoRestoreGuard>()
        .Add<ReplacedTableReads>()
        .Add<ReadPipeline>()
        .Add<LocalReads>()
        .Add<SortedReads>()
        .Add<TxnWorkLimiter>()
        .Add<ReplyMemoryReserver>()
        .Add<WatchHub>()
        .Add<PagedKeyListings>()
        .Add<LongPollReads>()
        .Add<ConditionalWrites>()
        .AddDefault<IReadSources, DirectReadSources>()
        .AddDefault<IRedirectCheck, NoRedirectCheck>()
        .Add<ReadSourceSelector>()
        .Add<LessorClient>()
        .Add<RenewalBatcher>()
        .Add<LeaseOperations>()
        .Add<Lessor>()
        .AddAs<IPeerRequestHandler, LeasePeerHandler>()
        .Add<LockAndElectionQueue>()
        .Add<TableHistory>()
        .Add<TableDiffer>()
        .Add<KeyReverts>()
        .Add<RevisionLogPager>()
        .AddSingleton(static provider => ReadScheduler.ForThisMachine(provider.GetRequiredService<ServerOptions>().HeapBytes / 12))
        .AddSingleton(static provider => new CatchUpOptions(provider.GetRequiredService<ReadScheduler>().WaitForTurnAsync))
        .Add<OpenWatchStreams>()
        .AddLoop<OpenWatchStreams>(static streams => streams.RunAsync)
        .Add<LeaseHandover>()
        .AddSingleton<ILeaseTimeSaver>(static provider => provider.GetRequiredService<Lessor>())
        .Add<LeaseFormatCheck>()
        .AddLoop<LeaseFormatCheck>(static check => check.RunAsync)
        .AddLoop<Lessor>(static lessor => lessor.RunAsync);

    private static IServiceCollection AddAdministration(this IServiceCollection services, NodeOptions options)
    {
        return services
            .Add<ForwardedTableChanges>()
            .Add<TableAdmin>()
            .Add<TableMaintenance>()
            .Add<PeerRequestDispatcher>()
            .Add<NodeReadiness>()
            .Add<NodeStatusHandler>()
            .AddAs<IPeerRequestHandler, HealthPeerHandler>()
            .Add<SiteHealthQueries>()
            .Add<PrefilledTableCreator>()
            .AddAs<IPeerRequestHandler, TableDeletionFence>()
            .Add<TablePositionTracker>()
            .Add<RevisionPropagationCheck>()
            .Add<RecentMetrics>()
            .Add<ElectionLog>()
            .Add<ClusterEventTimeline>()
            .Add<HealthRequestHandler>()
            .Add<ClockSkewMonitor>()
            .Add<HealthReportCache>()
            .AddSingleton(static provider => provider.Create<SiteHealthReporter>(
                new Action(provider.Get<GossipScheduler>().RequestUrgentRound)))
            .Add<PeerReportSync>()
            .Add<UpstreamReportFetcher>()
            .Add<DownstreamReportHandler>()
            .Add<SiteWideHealthCheck>()
            .AddSingleton(static provider => provider.Create<LoadReporter>(
                (int count) => provider.Get<PortFactory>().GetLargestClients(count)))
            .Add<NodeHealthCheck>()
            .AddSingleton(static provider => provider.Create<LocalRaftTerms>(provider.Get<SiteLeadership>().SiteId))
            .AddSingleton(provider => provider.Create<NodeStallDetector>(options.Groups.ElectionTimeout)).Add<NodeStallMonitor>()
            .AddSingleton(provider => provider.Create<RequireLeaderCheck>(options.Groups.ElectionTimeout))
            .AddStartStep<IServiceProvider>(static (provider, _) =>
            {
                provider.Get<ISitePeerRpc>().SetHandler(provider.Get<PeerRequestDispatcher>().HandleAsync);
                return Task.CompletedTask;
            })
            .Add<RepairSources>()
            .Add<TableRepairs>()
            .AddLoop<TableRepairs>(static repairs => repairs.RunAsync)
            .Add<StoredLeaderAddresses>()
            .AddLoop<StoredLeaderAddresses>(static addresses => addresses.RunAsync)
            .AddLoop<NodeStallMonitor>(static monitor => monitor.RunAsync)
            .AddLoop<SiteHealthReporter>(static reporter => reporter.RunAsync)
            .AddLoop<PeerReportSync>(static reports => reports.RunAsync)
            .AddLoop<ElectionLog>(static elections => elections.RunAsync)
            .AddLoop<RecentMetrics>(static metrics => metrics.RunAsync);
    }
}
