using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv;
using Regatta.Server.Kv.Conditional;
using Regatta.Server.Kv.History;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Kv.Quotas;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Operations;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Backups;
using Regatta.Server.Operations.Health;
using Regatta.Server.Operations.Imports;
using Regatta.Server.Operations.Purges;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Options;
using Regatta.Server.Releases;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Feed;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Gossip;
using Regatta.Server.Sites.Joining;
using Regatta.Server.Sites.LeaderSite;
using Regatta.Server.Sites.Lifecycle;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Promotions;
using Regatta.Server.Sites.Relays;
using Regatta.Server.Sites.Reports;
using Regatta.Server.Sites.Routing;
using Regatta.Server.Sites.Staleness;
using Regatta.Server.Sites.Witnesses;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;

namespace Regatta.Node.Composition;

/// <summary>
/// Registers the components of Regatta.Server for dependency injection. Their background tasks start in the order of registration and stop
/// in reverse.
/// </summary>
internal static class ServerServices
{
    public static IServiceCollection AddServer(this IServiceCollection services, NodeOptions options) => services
        .AddSingleton(parts => new CallDeadlines(options.ApiDefaultDeadline, parts.Get<TimeProvider>())
        {
            Obstacle = parts.Get<NodeProgress>().Obstacle,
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
        .AddData()
        .AddAdministration(options)
        .AddReleases();

    private static IServiceCollection AddTables(this IServiceCollection services) => services
        .Add<TablesStart>().Add<GroupLeaders>().Add<AnnouncementStore>().Add<SiteLease>().Add<WriteGate>()
        .AddSingleton(static parts => new ServedTables
        {
            CatalogueArrival = parts.Get<ArrivalStore>().Of(CatalogueKeys.CatalogueGroup),
            HadCatalogue = parts.Get<ArrivalStore>().HadCatalogue,
        })
        .Add<TableReconciler>()
        .AddSingleton(static parts =>
        {
            NodeIdentity identity = parts.Get<NodeDirectory>().Identity;
            return parts.Create<SiteLeadership>(new SiteState(identity.Site, identity.LeadsFirstEpoch, identity.Succeeds));
        })
        .AddStartStep<TablesStart>(static (tables, token) => tables.OpenTablesAsync(token));

    private static IServiceCollection AddMembers(this IServiceCollection services, NodeOptions options) => services
        .Add<SiteRpc>().Add<SiteNodes>().Add<NodeAddresses>().Add<TableHashing>().Add<TableComparison>().Add<TableAdmission>()
        .AddSingleton<ISiteCalls>(static parts => parts.Get<SiteNodes>())
        .AddSingleton(parts => parts.Create<NodeChanges>(
            (IEnumerable<KeyValuePair<long, string>> nodes) => SecurityRules.ProblemsWith(options, nodes).FirstOrDefault()));

    private static IServiceCollection AddSites(this IServiceCollection services) => services
        .Add<EpochGossip>().Add<TableMarkers>().Add<SiteFollower>().Add<SiteFollowing>().Add<LeaderSiteSnapshots>()
        .Add<TableFeeds>().Add<FollowerRequests>().Add<HistoryBreaks>().Add<TableArrivals>().Add<RevokingSnapshots>()
        .Add<PeerProbe>().Add<LeaderSiteProbe>().Add<WatermarkCollector>().Add<FreshnessProbes>()
        .Add<FollowerStreams>().Add<SharedFeeds>().Add<SnapshotCompression>().Add<WatermarkRounds>()
        .Add<GoLeaderSite>().Add<GoCatalogue>().Add<RoundTrips>()
        .AddSingleton(static parts => parts.Create<ProbeMessages>(parts.Get<TableCatalogue>().History))
        .AddSingleton(static parts =>
        {
            (SiteLeadership leadership, LeaderSiteProbe probe) = (parts.Get<SiteLeadership>(), parts.Get<LeaderSiteProbe>());
            TableCatalogue catalogue = parts.Get<TableCatalogue>();
            return new Freshness(
                parts.Get<WriteGate>().CanWrite, () => leadership.Leads ? null : probe, () => !catalogue.FollowsGoRegatta,
                () => leadership.Latest, parts.Get<TimeProvider>());
        })
        .AddLoop<SiteFollower>(static follower => follower.RunAsync)
        .AddLoop<TableArrivals>(static arrivals => arrivals.RunAsync)
        .Add<GossipRounds>().Add<SiteProbe>().Add<StandbyMonitor>().Add<SuccessorCheck>()
        .AddLoop<StandbyMonitor>(static monitor => monitor.RunAsync)
        .AddLoop<GossipRounds>(static gossip => gossip.RunAsync)
        .AddLoop<TableMarkers>(static markers => markers.RunAsync)
        .AddLoop<WatermarkRounds>(static rounds => rounds.RunAsync);

    private static IServiceCollection AddAccess(this IServiceCollection services, NodeOptions options) => services
        .AddSingleton(parts => new AuditLog(options.AuditFile, options.AuditWrites, parts.Get<ILogger<AuditLog>>()))
        .Add<AccessControl>()
        .AddSingleton(parts => new Authorizer(
            parts.Get<AccessControl>(), options.AuditFile.Length > 0 ? parts.Get<AuditLog>() : null, options, parts.Get<TimeProvider>()))
        .AddSingleton(static parts =>
            new PromotionRights(parts.Get<NodeCertificates>().LeaderSite, parts.Get<AccessControl>().PromotionObjection))
        .AddSingleton(static parts => parts.Create<AccessAdmin>(() => parts.Get<NodeCertificates>().OwnKeys)).Add<LeaseAccess>()
        .Add<SitePlacements>().Add<SiteAdmin>().Add<TableEraser>()
        .AddLoop<TableEraser>(static eraser => eraser.RunAsync)
        .AddLoop<AccessControl>(static control => control.ExpireStoredTokensAsync)
        .AddLoop<AccessControl>(static control =>
        {
            control.Load();
            return control.RunAsync;
        });

    private static IServiceCollection AddSignIn(this IServiceCollection services, OidcOptions[] issuers) => issuers.Length == 0
        ? services
        : Enumerable.Range(0, issuers.Length)
            .Aggregate(services, static (added, index) => added.AddLoop<Issuers>(all => all.Keys[index].RunAsync))
            .AddSingleton(static _ => IssuerClient.Create())
            .AddSingleton(parts => new Issuers(
                issuers, one => parts.Create<IssuerKeys>(one, parts.Get<NodeDirectory>().IssuerPathOf(one.Name)),
                parts.Get<TimeProvider>()))
            .AddLoop<AccessControl>(static control => control.ExpireTokensAsync);

    private static IServiceCollection AddJoining(this IServiceCollection services, NodeOptions options) => services
        .Add<SiteInviter>().Add<TokenRedemption>()
        .AddSingleton(parts => parts.Create<SiteAdmission>(options.Tls.ReplicationClientAuth))
        .AddSingleton(parts =>
        {
            NodeCertificates certificates = parts.Get<NodeCertificates>();
            return new JoinAuthority(certificates.LeaderSite, certificates.Api?.Certificates, options.Join, parts.Get<TimeProvider>());
        })
        .AddSingleton(static parts => parts.Create<TrustedAuthorities>(parts.Get<NodeCertificates>().LeaderSite))
        .AddLoop<IServiceProvider>(static parts => token => parts.Get<SiteJoin>().RenewAsync(
            parts.Get<EpochGossip>().TrustedAddresses, parts.Get<ServedTables>().Published,
            parts.Get<TrustedAuthorities>().DifferFromLeaderSite, token));

    private static IServiceCollection AddRelays(this IServiceCollection services) => services
        .Add<UpstreamRoutes>().Add<UpstreamSelector>().Add<Offers>().Add<CycleTrace>()
        .Add<RelayGate>().Add<RelayedCalls>()
        .AddSingleton(static parts => parts.Create<RelayConsents>(parts.Get<NodeCertificates>().LeaderSite))
        .AddLoop<UpstreamSelector>(static selector => selector.RunAsync)
        .AddLoop<UpstreamSelector>(static selector => selector.ReviewNodesAsync)
        .AddLoop<RelayGate>(static gate => gate.RunAsync);

    private static IServiceCollection AddWitnesses(this IServiceCollection services) => services
        .Add<SharedAddress>()
        .Add<Voter>().Add<Polls>().Add<LeaseRenewal>().Add<Candidacy>().Add<WitnessChanges>().Add<WitnessAdmin>()
        .AddLoop<LeaseRenewal>(static renewal => renewal.RunAsync)
        .AddLoop<WitnessChanges>(static changes => changes.RunAsync);

    private static IServiceCollection AddPromotions(this IServiceCollection services) => services
        .Add<Promotion>().Add<PromotionChecks>().Add<Handover>().Add<Appointment>().Add<EpochWriter>().Add<EpochConflicts>()
        .Add<RecoveryDriver>().Add<StartupCheck>().Add<SiteSurvey>()
        .Add<SiteInventory>().Add<PromotionCatchUp>().Add<GoHandover>().Add<GoComparison>();

    private static IServiceCollection AddData(this IServiceCollection services) => services
        .Add<Router>().Add<Sessions>().Add<CatchUp>().Add<FollowerHistoryCheck>().Add<HotKeys>().Add<Traffic>()
        .Add<WritePipeline>().Add<LocalWrites>().Add<ForwardedWrites>().Add<GoWrites>().Add<WriteOrigins>()
        .Add<ReadOnlyCheck>().Add<TableImports>().Add<ImportLoads>().Add<TableReplacements>().Add<ReplacedReads>()
        .Add<QuotaCheck>().Add<QuotaCache>().Add<QuotaAdmin>().Add<TableSizes>().Add<WriteRates>()
        .Add<ReadPipeline>().Add<LocalReads>().Add<SortedReads>().Add<TxnCost>().Add<ReplyReservations>().Add<WatchHub>()
        .Add<Listings>().Add<BlockingReads>().Add<ConditionalWrites>().Add<RingAlias>().Add<RingReads>()
        .Add<LeaseOperations>().Add<Lessor>().Add<WaitQueue>().Add<TableHistory>().Add<PastComparison>()
        .Add<KeyReverts>().Add<LogPages>()
        .AddSingleton(static parts => ReadScheduler.ForThisMachine(parts.GetRequiredService<ServerOptions>().HeapBytes / 12))
        .AddLoop<RingAlias>(static alias => alias.RunAsync)
        .AddLoop<TableSizes>(static sizes => sizes.RunAsync)
        .AddLoop<Lessor>(static lessor => lessor.RunAsync);

    private static IServiceCollection AddReleases(this IServiceCollection services) => services
        .Add<ReleaseAccess>().Add<ReleaseAdmission>().Add<ReleaseRouter>().Add<ReleaseHealth>()
        .Add<StagedTables>().Add<Decisions>().Add<RingUpdates>().Add<RingTables>().Add<ReleaseController>()
        .Add<ReleaseOperations>().Add<ReleaseQueries>().Add<DraftComparison>()
        .Add<ReaderFeedback>().Add<Acknowledgements>()
        .AddLoop<RingTables>(static tables => tables.RunAsync)
        .AddLoop<ReleaseController>(static controller => controller.RunAsync);

    private static IServiceCollection AddAdministration(this IServiceCollection services, NodeOptions options)
    {
        services
            .Add<ForwardedTableChanges>()
            .Add<TableAdmin>().Add<TableMaintenance>().Add<PeerRequests>()
            .Add<Readiness>().Add<NodeStatus>().Add<SiteReports>().Add<NodeTables>().Add<TableCopies>().Add<TableRestores>()
            .Add<StagedRestores>().Add<HiddenTables>().Add<TableRetirement>()
            .Add<TablePositions>().Add<RevisionSites>().Add<RecentMetrics>().Add<ElectionLog>().Add<Timeline>()
            .Add<HealthCheck>().Add<ClockSkew>().Add<LatestReports>()
            .Add<SiteReporter>().Add<PeerReports>().Add<UpstreamReports>().Add<DownstreamReports>()
            .Add<PurgeAdmin>().Add<TablePurger>().Add<NodeRemnants>()
            .Add<SiteCheck>().Add<LeadershipCheck>()
            .AddSingleton(static parts => parts.Create<NodeCheck>(() => parts.Get<NodeCertificates>().Expiry))
            .AddSingleton(static parts => parts.Create<LocalTerms>(parts.Get<SiteLeadership>().Site))
            .AddSingleton(parts => parts.Create<NodeProgress>(options.Groups.ElectionTimeout)).Add<ProgressMonitor>()
            .AddSingleton(parts => parts.Create<LeaderPresence>(options.Groups.ElectionTimeout))
            .AddStartStep<IServiceProvider>(static (parts, _) =>
            {
                parts.Get<ISiteLink>().AnswerBy(parts.Get<PeerRequests>().AnswerAsync);
                return Task.CompletedTask;
            })
            .Add<RepairSources>().Add<TableRepairs>().AddLoop<TableRepairs>(static repairs => repairs.RunAsync)
            .Add<StoredLeaderAddresses>().AddLoop<StoredLeaderAddresses>(static addresses => addresses.RunAsync)
            .AddLoop<TablePurger>(static purger => purger.RunAsync)
            .AddLoop<NodeRemnants>(static remnants => remnants.RunAsync)
            .AddLoop<ProgressMonitor>(static monitor => monitor.RunAsync)
            .AddLoop<SiteReporter>(static reporter => reporter.RunAsync)
            .AddLoop<PeerReports>(static reports => reports.RunAsync)
            .AddLoop<ElectionLog>(static elections => elections.RunAsync)
            .AddLoop<RecentMetrics>(static metrics => metrics.RunAsync);
        return options.Backup.Storage.Length == 0
            ? services
            : services.Add<BackupSchedule>().AddLoop<BackupSchedule>(static backups => backups.RunAsync);
    }
}
