using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;

namespace Regatta.Server.Promotions.Gossip;

/// <summary>Decides when this node gossips, and with which nodes. Thread-safe.</summary>
/// <remarks>
/// Normally a node calls two others every ten seconds. Just after a promotion, or while the leader site is silent, it calls several every
/// second. The leader site calls the sites that have stopped reporting to it, because they might have been promoted, or might not know yet
/// which site leads.
/// </remarks>
internal sealed class GossipScheduler(
    HealthReportCache reports, EpochGossip gossip, SiteNodeRegistry registry, SiteLeadership leadership, TableCatalogue catalogue,
    IRemoteSiteClient sites, PromotionRights rights, ServerOptions options, TimeProvider time, ILogger<GossipScheduler> logger)
{
    // While there is no sign of a new leader site, a node gossips only once in this many one-second rounds.
    private const int RoundsPerIdleGossip = 10;

    // After a change of the leader site, a node spreads the news for this many rounds.
    private const int UrgentRoundsAfterNewEpoch = 10;

    // How many times this node checks its registration in the catalogue during the first second after startup.
    private const int StartupRegistrationChecks = 20;

    private static readonly TimeSpan RoundInterval = TimeSpan.FromSeconds(1);

    private bool _isUrgentRoundRequested;
    private volatile AddressCache _addressCache = new([], []);

    // These fields need no lock, because each is changed by only one of the background loops.
    private long _registrationCheckCount;
    private long _roundNumber = Random.Shared.Next(RoundsPerIdleGossip);
    private long _urgentUntilRound;
    private SiteEpoch _epoch = leadership.LatestEpoch;
    private ImmutableArray<Uri> _leaderSiteAddresses = [];
    private ImmutableArray<Uri> _formerLeaderSiteAddresses = [];

    /// <summary>Runs until cancelled, and also keeps this node registered in the catalogue. Call it only once.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAllAsync(
        [
            token => WorkLoop.RunAsync(RunRoundAsync, RoundInterval, time, logger, token),
            token => WorkLoop.RunAsync(RegisterAsync, [], time, logger, token),
        ],
        stopping);

    /// <summary>Asks whether another site was promoted while this node was stopped. Takes at most a second.</summary>
    public async Task GossipAtStartupAsync(CancellationToken cancellationToken)
    {
        GossipPartners partners = GetPartners(static _ => true);
        await gossip.ExchangeAsync(leadership.IsLeaderSite ? partners.PickForLeaderSiteCheck() : partners.PickUrgent(), cancellationToken);
    }

    /// <summary>
    /// After a forced promotion, announces the current epoch again to every site that might still consider itself the leader site. That is
    /// any site with the right to be promoted, unless its health report shows that it is a follower.
    /// </summary>
    /// <inheritdoc cref="EpochGossip.AnnounceAsync"/>
    public async Task<IEnumerable<string>> ReannounceAsync(CancellationToken cancellationToken)
    {
        GossipPartners possibleLeaders = GetPartners(site => reports.Find(CommandProtoMapper.Id(site)) is not { Report.Leads: false });
        if (!catalogue.Epoch.IsForced)
            return [];
        return await gossip.AnnounceAsync([.. possibleLeaders.PromotableNodes], cancellationToken);
    }

    /// <summary>Makes the next gossip round contact more nodes. Call this when there are signs that the leader site has changed.</summary>
    public void RequestUrgentRound() => Volatile.Write(ref _isUrgentRoundRequested, true);

    /// <summary>
    /// Registers this node, so that other sites can find it. Retries quickly at startup, because the first attempts can come before the
    /// port is bound or the upstream is known.
    /// </summary>
    private async Task<TimeSpan> RegisterAsync(CancellationToken stopping)
    {
        await gossip.EnsureRegisteredAsync(_registrationCheckCount++ % RoundsPerIdleGossip == 0, stopping);
        if (_registrationCheckCount < StartupRegistrationChecks && !gossip.IsRegistrationPending)
            return RoundInterval / StartupRegistrationChecks;
        return RoundInterval;
    }

    private Task RunRoundAsync(CancellationToken stopping)
    {
        bool isDue = ++_roundNumber % RoundsPerIdleGossip == 0;
        if (leadership.LatestEpoch != _epoch)
            (_epoch, _formerLeaderSiteAddresses, _urgentUntilRound) =
                (leadership.LatestEpoch, _leaderSiteAddresses, _roundNumber + UrgentRoundsAfterNewEpoch);
        _leaderSiteAddresses = sites.LeaderSiteAddresses;
        bool isUrgent = Interlocked.Exchange(ref _isUrgentRoundRequested, false) || _roundNumber < _urgentUntilRound
            || _epoch != catalogue.Epoch;
        Uri[] partners = [];
        if (isUrgent)
            partners = GetPartners(static _ => true).PickUrgent();
        else if (isDue)
            partners = GetPartners(static _ => true).PickRoutine();
        return gossip.ExchangeAsync(leadership.IsLeaderSite ? partners.Union(PickSilentSiteNodes()) : partners, stopping);
    }

    private Uri[] PickSilentSiteNodes()
    {
        GossipPartners silent = GetPartners(reports.IsSilent);
        return (silent with { Peers = [], ConfiguredAndFormerLeaders = silent.ConfiguredAndFormerLeaders.Intersect(silent.Others) })
            .PickUrgent();
    }

    private GossipPartners GetPartners(Func<Guid, bool> siteFilter)
    {
        (ImmutableArray<SiteNodeRecord> nodes, AddressCache cache) = (registry.AddressableNodes(), _addressCache);
        if (cache.Nodes != nodes)
            _addressCache = cache = new AddressCache(nodes, [.. nodes.Select(static node => (node, new Uri(node.Address)))]);
        var peers = cache.Entries.Where(entry => entry.Node.Site == leadership.SiteId && entry.Node.NodeId != options.RaftNodeId);
        var others = cache.Entries.Where(entry => entry.Node.Site != leadership.SiteId && siteFilter(entry.Node.Site)).ToArray();
        return new GossipPartners(
            leadership.IsLeaderSite ? [] : sites.UpstreamAddresses, peers.Select(static entry => entry.Url),
            options.ReplicationLeaderAddress.Union(_formerLeaderSiteAddresses),
            others.Where(entry => rights.MayLead(entry.Node)).Select(static entry => entry.Url), others.Select(static entry => entry.Url));
    }

    private sealed record AddressCache(ImmutableArray<SiteNodeRecord> Nodes, (SiteNodeRecord Node, Uri Url)[] Entries);
}
