using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Health;
using Regatta.Server.Health.Checks;
using Regatta.Server.Health.Composition;
using Regatta.Server.Health.Findings;
using Regatta.Server.Health.Reports;
using Regatta.Server.Kv;
using Regatta.Server.Kv.Composition;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Composition;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Lifecycle;
using Regatta.Server.Membership;
using Regatta.Server.Membership.Composition;
using Regatta.Server.Membership.Joining;
using Regatta.Server.Operations;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Diagnostics;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Operations.Upgrades;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Promotions;
using Regatta.Server.Promotions.Gossip;
using Regatta.Server.Replication;
using Regatta.Server.Replication.Feed;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Relays;
using Regatta.Server.Replication.Staleness;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;

namespace Regatta.Node.Composition;

/// <summary>Puts the server's core together. Each room registers its services, except what needs the node or an order.</summary>
internal static class ServerServiceRegistration
{
    public static IServiceCollection AddServer(this IServiceCollection services, NodeOptions options) => services
        .AddCatalogue()
        .AddAccess()
        .AddPeers()
        .AddLeadership()
        .AddLifecycle()
        .AddReplication()
        .AddHealth()
        .AddPromotions()
        .AddMembership()
        .AddKv()
        .AddOperations()
        .AddFromNode(options)
        .AddFindings()
        .AddBackgroundWork(options);

    /// <summary>The services that need the node's options, certificates or ports.</summary>
    private static IServiceCollection AddFromNode(this IServiceCollection services, NodeOptions options) => services
        .AddSingleton(provider => new CallDeadlinePool(options.ApiDefaultDeadline, provider.Get<TimeProvider>())
        {
            GetStallError = provider.Get<NodeStallDetector>().GetStallError,
        })
        .Add<TablesStartup>()
        .AddSingleton(provider => provider.Create<MembershipAdmin>(
            (IEnumerable<KeyValuePair<long, string>> nodes) =>
                SecurityOptionsValidator.ValidateWithNodes(options, nodes).FirstOrDefault()))
        .AddSingleton(provider => new AuditLog(options.AuditFile, options.AuditWrites, provider.Get<ILogger<AuditLog>>()))
        .AddSingleton(provider => new Authorizer(
            provider.Get<AccessPolicyCache>(), options.AuditFile.Length > 0 ? provider.Get<AuditLog>() : null, options,
            provider.Get<TimeProvider>()))
        .AddSingleton(static provider =>
            new PromotionRights(
                provider.Get<NodeCertificates>().InterSiteCertificates, provider.Get<AccessPolicyCache>().CheckPromoteRight))
        .AddSingleton(static provider => provider.Create<AccessWriter>(() => provider.Get<NodeCertificates>().LocalKeyHashes))
        .AddSingleton(provider => provider.Create<ReplicationPortAdmission>(options.Tls.ReplicationClientAuth))
        .AddSingleton(provider =>
        {
            NodeCertificates certificates = provider.Get<NodeCertificates>();
            return new JoinCertificateIssuer(
                certificates.InterSiteCertificates, certificates.ApiSecurity?.Certificates, options.Join, provider.Get<TimeProvider>());
        })
        .AddSingleton(static provider => provider.Create<TrustedCaComparison>(provider.Get<NodeCertificates>().InterSiteCertificates))
        .AddSingleton(static provider => provider.Create<RelayConsentSigner>(provider.Get<NodeCertificates>().InterSiteCertificates))
        .AddSingleton(static provider => provider.Create<CertificateFindings>(() => provider.Get<NodeCertificates>().ExpiryByFile))
        .AddSingleton(static provider => provider.Create<LimitFindings>(() => provider.Get<PortFactory>().DescribeReachedLimits()))
        .AddSingleton(static provider => provider.Create<LoadReporter>(
            (int count) => provider.Get<PortFactory>().GetLargestClients(count)))
        .AddSingleton(provider => provider.Create<NodeStallDetector>(options.Groups.ElectionTimeout))
        .AddSingleton(provider => provider.Create<RequireLeaderCheck>(options.Groups.ElectionTimeout));

    /// <summary>Findings of the same kind are listed in the order of their sources.</summary>
    private static IServiceCollection AddFindings(this IServiceCollection services) => services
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
        .AddReportPart<NewerDataHold>()
        .AddReportPart<CallerConsents>()
        .AddReportPart<CertificateFindings>()
        .AddReportPart<TrustedCaComparison>()
        .AddReportPart<StandbyReachabilityMonitor>();

    /// <summary>Steps and loops start in this order, and stop in reverse.</summary>
    private static IServiceCollection AddBackgroundWork(this IServiceCollection services, NodeOptions options) => services
        .AddStartStep<IServiceProvider>(static (provider, _) =>
        {
            provider.Get<ISitePeerRpc>().SetHandler(provider.Get<TableDeletionFence>().HandleWhileStartingAsync);
            return Task.CompletedTask;
        })
        .AddStartStep<TablesStartup>(static (tables, token) => tables.OpenTablesAsync(token))
        .AddLoop<SiteFollower>(static follower => follower.RunAsync)
        .AddLoop<InitialSyncTracker>(static initialSync => initialSync.RunAsync)
        .AddLoop<StandbyReachabilityMonitor>(static monitor => monitor.RunAsync)
        .AddLoop<GossipScheduler>(static gossip => gossip.RunAsync)
        .AddLoop<InventoryPusher>(static pusher => pusher.RunAsync)
        .AddLoop<TableMarkerProposer>(static markers => markers.RunAsync)
        .AddLoop<InterruptedRestoreResolver>(static resolver => resolver.RunAsync)
        .AddLoop<DiscardedTableBreakRequester>(static requester => requester.RunAsync)
        .AddLoop<WatermarkRoundCache>(static rounds => rounds.RunAsync)
        .AddLoop<ExcludedTableEraser>(static eraser => eraser.RunAsync)
        .AddLoop<AccessPolicyCache>(static policies => policies.RunStoredTokenExpiryChecksAsync)
        .AddLoop<AccessPolicyCache>(static policies =>
        {
            policies.Load();
            return policies.RunAsync;
        })
        .AddSignIn([.. options.AllIssuers])
        .AddLoop<IServiceProvider>(static provider => token => provider.Get<SiteJoinClient>().RunRenewalsAsync(
            provider.Get<EpochGossip>().PromotableSiteAddresses, provider.Get<ServedTables>().TablesPublished,
            provider.Get<TrustedCaComparison>().DifferFromLeaderSite, token))
        .AddLoop<UpstreamSelector>(static selector => selector.RunAsync)
        .AddLoop<UpstreamSelector>(static selector => selector.RunNodeSelectionAsync)
        .AddLoop<SpareUpstreamConnections>(static connections => connections.RunAsync)
        .AddLoop<ReplicationServeGate>(static gate => gate.RunAsync)
        .AddLoop<WitnessLeaseRenewer>(static renewal => renewal.RunAsync)
        .AddLoop<WitnessReconfiguration>(static changes => changes.RunAsync)
        .AddLoop<OpenWatchStreams>(static streams => streams.RunAsync)
        .AddLoop<Lessor>(static lessor => lessor.RunAsync)
        .AddStartStep<IServiceProvider>(static (provider, _) =>
        {
            provider.Get<ISitePeerRpc>().SetHandler(provider.Get<PeerRequestDispatcher>().HandleAsync);
            return Task.CompletedTask;
        })
        .AddLoop<CopyIdSurvey>(static survey => survey.RunAsync)
        .AddLoop<NewerDataHold>(static hold => hold.RunAsync)
        .AddLoop<NewerDataReporter>(static reporter => reporter.RunAsync)
        .AddLoop<FreezeExpiry>(static expiry => expiry.RunAsync)
        .AddLoop<LockReservationExpiry>(static expiry => expiry.RunAsync)
        .AddLoop<TableRepairs>(static repairs => repairs.RunAsync)
        .AddLoop<StoredLeaderAddresses>(static addresses => addresses.RunAsync)
        .AddLoop<NodeStallMonitor>(static monitor => monitor.RunAsync)
        .AddLoop<LeaderBalancer>(static balancer => balancer.RunAsync)
        .AddLoop<SiteHealthReporter>(static reporter => reporter.RunAsync)
        .AddLoop<StorageUpgrade>(static upgrade => upgrade.RunAsync)
        .AddLoop<PeerReportSync>(static reports => reports.RunAsync)
        .AddLoop<ElectionLog>(static elections => elections.RunAsync)
        .AddLoop<RecentMetrics>(static metrics => metrics.RunAsync);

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
}
