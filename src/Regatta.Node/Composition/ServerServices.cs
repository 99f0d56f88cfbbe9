using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Access;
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
using Regatta.Server.Releases;
using Regatta.Server.Releases.Judging;
using Regatta.Server.Releases.Webhooks;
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
        .AddSingleton(parts => new CallDeadlines(options.ApiDefaultDeadline, parts.Get<TimeProvider>()))
        .AddTables()
        .AddMembers(options)
        .AddSites()
        .AddAccess(options)
        .AddJoining(options)
        .AddRelays()
        .AddWitnesses()
        .AddData()
        .AddAdministration(options)
        .AddReleases();

    private static IServiceCollection AddTables(this IServiceCollection services) => services
        .AddAll(typeof(TablesStart), typeof(GroupLeaders), typeof(AnnouncementStore), typeof(SiteLease))
        .AddSingleton(static parts => new ServedTables { CatalogueArrival = parts.Get<ArrivalStore>().Of(CatalogueKeys.CatalogueGroup) })
        .AddSingleton<TableReconciler>()
        .AddSingleton(static parts =>
        {
            NodeIdentity identity = parts.Get<NodeDirectory>().Identity;
            return parts.Create<SiteLeadership>(new SiteState(identity.Site, identity.LeadsFirstEpoch, identity.Succeeds));
        })
        .AddStartStep<TablesStart>(static (tables, token) => tables.OpenTablesAsync(token));

    private static IServiceCollection AddMembers(this IServiceCollection services, NodeOptions options) => services
        .AddAll(typeof(SiteRpc), typeof(SiteNodes), typeof(NodeAddresses), typeof(TableHashing), typeof(TableComparison),
            typeof(TableAdmission))
        .AddSingleton<ISiteCalls>(static parts => parts.Get<SiteNodes>())
        .AddSingleton(parts => parts.Create<NodeChanges>(
            (IEnumerable<KeyValuePair<long, string>> nodes) => SecurityRules.ProblemsWith(options, nodes).FirstOrDefault()));

    private static IServiceCollection AddSites(this IServiceCollection services) => services
        .AddAll(typeof(EpochGossip), typeof(TableEpochs), typeof(SiteFollower), typeof(SiteFollowing), typeof(LeaderSiteSnapshots))
        .AddAll(typeof(TableFeeds), typeof(FollowerRequests), typeof(HistoryBreaks), typeof(TableArrivals), typeof(RevokingSnapshots))
        .AddAll(typeof(PeerProbe), typeof(LeaderSiteProbe), typeof(WatermarkCollector), typeof(FreshnessProbes))
        .AddAll(typeof(FollowerStreams), typeof(SharedFeeds), typeof(WatermarkRounds))
        .AddAll(typeof(GoLeaderSite), typeof(GoCatalogue), typeof(RoundTrips), typeof(StartCheck), typeof(StoredRefusals))
        .AddSingleton(static parts => parts.Create<ProbeMessages>(parts.Get<TableCatalogue>().History))
        .AddSingleton(static parts =>
        {
            (SiteLeadership leadership, LeaderSiteProbe probe) = (parts.Get<SiteLeadership>(), parts.Get<LeaderSiteProbe>());
            TableCatalogue catalogue = parts.Get<TableCatalogue>();
            return new Freshness(
                leadership.Accepts, () => leadership.Leads ? null : probe, () => !catalogue.FollowsGoRegatta, () => leadership.Latest,
                parts.Get<TimeProvider>());
        })
        .AddLoop<SiteFollower>(static follower => follower.RunAsync)
        .AddLoop<TableArrivals>(static arrivals => arrivals.RunAsync)
        .AddSingleton<GossipRounds>()
        .AddLoop<GossipRounds>(static gossip => gossip.RunAsync)
        .AddLoop<TableEpochs>(static epochs => epochs.RunAsync)
        .AddLoop<WatermarkRounds>(static rounds => rounds.RunAsync);

    private static IServiceCollection AddAccess(this IServiceCollection services, NodeOptions options) => services
        .AddSingleton(parts => new AuditLog(options.AuditFile, options.AuditWrites, parts.Get<ILogger<AuditLog>>()))
        .AddSingleton(parts => new AccessControl(
            parts.Get<TableCatalogue>(),
            options.Jwt.KeysFile.Length > 0 ? parts.Create<WebTokens>(options.Jwt) : null,
            parts.Get<ServedTables>(),
            parts.Get<ILogger<AccessControl>>()))
        .AddSingleton(parts => new Authorizer(
            parts.Get<AccessControl>(), options.AuditFile.Length > 0 ? parts.Get<AuditLog>() : null, options, parts.Get<TimeProvider>()))
        .AddSingleton(static parts =>
            new PromotionRights(parts.Get<NodeCertificates>().LeaderSite, parts.Get<AccessControl>().PromotionObjection))
        .AddAll(typeof(AccessAdmin), typeof(LeaseAccess))
        .AddAll(typeof(SitePlacements), typeof(SiteAdmin), typeof(TableEraser))
        .AddLoop<TableEraser>(static eraser => eraser.RunAsync)
        .AddLoop<AccessControl>(static control =>
        {
            control.Load();
            return control.RunAsync;
        });

    private static IServiceCollection AddJoining(this IServiceCollection services, NodeOptions options) => services
        .AddAll(typeof(SiteInviter), typeof(TokenRedemption))
        .AddSingleton(parts => parts.Create<SiteAdmission>(options.Tls.ReplicationClientAuth))
        .AddSingleton(parts =>
        {
            NodeCertificates certificates = parts.Get<NodeCertificates>();
            return new JoinAuthority(certificates.LeaderSite, certificates.Api?.Certificates, options.Join, parts.Get<TimeProvider>());
        })
        .AddLoop<IServiceProvider>(static parts => token =>
            parts.Get<SiteJoin>().RenewAsync(parts.Get<EpochGossip>().TrustedAddresses, parts.Get<ServedTables>().Published, token));

    private static IServiceCollection AddRelays(this IServiceCollection services) => services
        .AddAll(typeof(UpstreamRoutes), typeof(UpstreamSelector), typeof(Offers), typeof(CycleTrace))
        .AddAll(typeof(RelayGate), typeof(RelayedCalls))
        .AddSingleton(static parts => parts.Create<RelayConsents>(parts.Get<NodeCertificates>().LeaderSite))
        .AddLoop<UpstreamSelector>(static selector => selector.RunAsync)
        .AddLoop<RelayGate>(static gate => gate.RunAsync);

    private static IServiceCollection AddWitnesses(this IServiceCollection services) => services
        .AddAll(typeof(Voter), typeof(Polls), typeof(LeaseRenewal), typeof(Candidacy), typeof(WitnessChanges), typeof(WitnessAdmin))
        .AddLoop<LeaseRenewal>(static renewal => renewal.RunAsync)
        .AddLoop<WitnessChanges>(static changes => changes.RunAsync);

    private static IServiceCollection AddData(this IServiceCollection services) => services
        .AddAll(typeof(Router), typeof(Sessions), typeof(CatchUp), typeof(FollowerHistoryCheck), typeof(HotKeys), typeof(Traffic))
        .AddAll(typeof(WritePipeline), typeof(LocalWrites), typeof(ForwardedWrites), typeof(GoWrites), typeof(WriteOrigins))
        .AddAll(typeof(ReadOnlyCheck), typeof(TableImports), typeof(ImportLoads))
        .AddAll(typeof(QuotaCheck), typeof(QuotaCache), typeof(QuotaAdmin), typeof(TableSizes), typeof(WriteRates))
        .AddAll(typeof(ReadPipeline), typeof(LocalReads), typeof(SortedReads), typeof(TxnCost), typeof(WatchHub))
        .AddAll(typeof(Listings), typeof(BlockingReads), typeof(ConditionalWrites), typeof(RingAlias), typeof(RingReads))
        .AddAll(typeof(LeaseOperations), typeof(Lessor), typeof(WaitQueue), typeof(TableHistory), typeof(PastComparison))
        .AddAll(typeof(KeyReverts))
        .AddSingleton(static _ => ReadScheduler.ForThisMachine())
        .AddLoop<RingAlias>(static alias => alias.RunAsync)
        .AddLoop<TableSizes>(static sizes => sizes.RunAsync)
        .AddLoop<Lessor>(static lessor => lessor.RunAsync);

    private static IServiceCollection AddReleases(this IServiceCollection services) => services
        .AddAll(typeof(ReleaseAccess), typeof(ReleaseAdmission), typeof(ReleaseRouter), typeof(ReleaseHealth))
        .AddAll(typeof(StagedTables), typeof(Decisions), typeof(RingUpdates), typeof(RingTables), typeof(ReleaseController))
        .AddAll(typeof(ReleaseOperations), typeof(ReleaseQueries), typeof(DraftComparison))
        .AddAll(typeof(ReaderFeedback), typeof(Acknowledgements), typeof(ReleaseChecks), typeof(WebhookClient))
        .AddLoop<RingTables>(static tables => tables.RunAsync)
        .AddLoop<ReleaseController>(static controller => controller.RunAsync);

    private static IServiceCollection AddAdministration(this IServiceCollection services, NodeOptions options)
    {
        services
            .AddAll(typeof(TableAdmin), typeof(TableMaintenance), typeof(Promotion), typeof(RecoveredSite), typeof(PeerRequests))
            .AddAll(typeof(SiteInventory), typeof(PromotionCatchUp), typeof(GoHandover), typeof(GoComparison))
            .AddAll(
                typeof(Readiness), typeof(NodeStatus), typeof(SiteReports), typeof(NodeTables), typeof(TableCopies), typeof(TableRestores),
                typeof(StagedRestores), typeof(HiddenTables), typeof(TableRetirement))
            .AddAll(typeof(TablePositions), typeof(RevisionSites), typeof(RecentMetrics))
            .AddAll(typeof(HealthCheck), typeof(LatestReports))
            .AddAll(typeof(SiteReporter), typeof(PeerReports), typeof(UpstreamReports), typeof(DownstreamReports))
            .AddAll(typeof(PurgeAdmin), typeof(TablePurger), typeof(NodeRemnants))
            .AddSingleton<SiteCheck>()
            .AddSingleton(static parts => parts.Create<NodeCheck>(() => parts.Get<NodeCertificates>().Expiry))
            .AddSingleton(static parts => parts.Create<LocalTerms>(parts.Get<SiteLeadership>().Site))
            .AddSingleton(parts => parts.Create<LeaderPresence>(options.Groups.ElectionTimeout))
            .AddStartStep<IServiceProvider>(static (parts, _) =>
            {
                parts.Get<ISiteLink>().AnswerBy(parts.Get<PeerRequests>().AnswerAsync);
                return Task.CompletedTask;
            })
            .AddLoop<TablePurger>(static purger => purger.RunAsync)
            .AddLoop<NodeRemnants>(static remnants => remnants.RunAsync)
            .AddLoop<SiteReporter>(static reporter => reporter.RunAsync)
            .AddLoop<PeerReports>(static reports => reports.RunAsync)
            .AddLoop<RecentMetrics>(static metrics => metrics.RunAsync);
        return options.Backup.Storage.Length == 0
            ? services
            : services.AddSingleton<BackupSchedule>().AddLoop<BackupSchedule>(static backups => backups.RunAsync);
    }
}
