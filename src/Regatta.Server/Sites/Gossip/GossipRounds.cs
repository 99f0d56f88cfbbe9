using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Reports;

namespace Regatta.Server.Sites.Gossip;

/// <summary>Decides when this node gossips, and with which nodes. Thread-safe.</summary>
/// <remarks>
/// Normally a node calls two others every ten seconds. Just after a promotion, or while the leader site is silent, it calls several every
/// second. The leader site calls the sites that have stopped reporting to it, because they might have been promoted, or might not know yet
/// which site leads.
/// </remarks>
internal sealed class GossipRounds(
    LatestReports reports, EpochGossip gossip, SiteLeadership leadership, TableCatalogue catalogue, IRemoteSites sites,
    PromotionRights rights, ServerOptions options, TimeProvider time, ILogger<GossipRounds> logger)
{
    // While there is no sign of a new leader site, a node gossips only once in this many one-second rounds.
    private const int QuietInterval = 10;

    // After a change of the leader site, a node spreads the news for this many rounds.
    private const int NewEpochRounds = 10;

    // How many times this node checks its registration in the catalogue during the first second after startup.
    private const int EarlyChecks = 20;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);

    private bool _isHurried;
    private volatile Addresses _known = new([], []);

    // These fields need no lock, because each is changed by only one of the background loops.
    private long _checks;
    private long _round = Random.Shared.Next(QuietInterval);
    private long _newUntil;
    private SiteEpoch _epoch = leadership.Latest;
    private ImmutableArray<Uri> _leaderSite = [];
    private ImmutableArray<Uri> _formerLeaderSite = [];

    /// <summary>Gossips periodically and keeps this node registered in the catalogue, until cancelled. Call it only once.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAllAsync(
        [
            token => WorkLoop.RunAsync(RoundAsync, Interval, time, logger, token),
            token => WorkLoop.RunAsync(RegisterAsync, [], time, logger, token),
        ],
        stopping);

    /// <summary>Asks whether another site was promoted while this node was stopped. Takes at most a second.</summary>
    public async Task AskAtStartAsync(CancellationToken cancellationToken)
    {
        GossipPartners all = Partners(static _ => true);
        await gossip.ExchangeAsync(leadership.Leads ? all.Most() : all.Many(), cancellationToken);
    }

    /// <summary>
    /// After a forced promotion, announces the current epoch again to every site that might still consider itself the leader site. That is
    /// any site with the right to be promoted, unless its health report shows that it is a follower.
    /// </summary>
    /// <inheritdoc cref="EpochGossip.AnnounceAsync"/>
    public async Task<IEnumerable<string>> AnnounceAgainAsync(CancellationToken cancellationToken)
    {
        GossipPartners doubted = Partners(site => reports.Find(CommandMessages.Id(site)) is not { Report.Leads: false });
        return catalogue.Epoch.IsForced ? await gossip.AnnounceAsync([.. doubted.Promotable], cancellationToken) : [];
    }

    /// <summary>Makes the next gossip round contact more nodes. Call this when there are signs that the leader site has changed.</summary>
    public void Hurry() => Volatile.Write(ref _isHurried, true);

    /// <summary>
    /// Registers this node, so that other sites can find it. Retries quickly at startup, because the first attempts can come before the
    /// port is bound or the upstream is known.
    /// </summary>
    private async Task<TimeSpan> RegisterAsync(CancellationToken stopping)
    {
        await gossip.EnsureRegisteredAsync(_checks++ % QuietInterval == 0, stopping);
        return _checks < EarlyChecks && !gossip.AwaitsRecord ? Interval / EarlyChecks : Interval;
    }

    private Task RoundAsync(CancellationToken stopping)
    {
        bool isDue = ++_round % QuietInterval == 0;
        if (leadership.Latest != _epoch)
            (_epoch, _formerLeaderSite, _newUntil) = (leadership.Latest, _leaderSite, _round + NewEpochRounds);
        _leaderSite = sites.LeaderAddresses;
        bool hasNews = Interlocked.Exchange(ref _isHurried, false) || _round < _newUntil || _epoch != catalogue.Epoch;
        Uri[] partners = hasNews ? Partners(static _ => true).Many() : isDue ? Partners(static _ => true).Few() : [];
        return gossip.ExchangeAsync(leadership.Leads ? partners.Union(SilentNodes()) : partners, stopping);
    }

    private Uri[] SilentNodes()
    {
        GossipPartners silent = Partners(reports.IsSilent);
        return (silent with { Peers = [], Near = silent.Near.Intersect(silent.Others) }).Many();
    }

    private GossipPartners Partners(Func<Guid, bool> includes)
    {
        (ImmutableArray<SiteNodeRecord> nodes, Addresses known) = (gossip.Known(), _known);
        if (known.Of != nodes)
            _known = known = new Addresses(nodes, [.. nodes.Select(static node => (node, new Uri(node.Address)))]);
        var peers = known.All.Where(one => one.Node.Site == leadership.Site && one.Node.NodeId != options.RaftNodeId);
        var others = known.All.Where(one => one.Node.Site != leadership.Site && includes(one.Node.Site)).ToArray();
        return new GossipPartners(
            leadership.Leads ? [] : sites.UpstreamAddresses, peers.Select(static one => one.Url),
            options.ReplicationLeaderAddress.Union(_formerLeaderSite),
            others.Where(one => rights.MayLead(one.Node)).Select(static one => one.Url), others.Select(static one => one.Url));
    }

    /// <summary>Caches the parsed URLs of a list of nodes.</summary>
    private sealed record Addresses(ImmutableArray<SiteNodeRecord> Of, (SiteNodeRecord Node, Uri Url)[] All);
}
