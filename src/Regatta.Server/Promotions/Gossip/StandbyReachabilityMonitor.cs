using Microsoft.Extensions.Logging;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;

namespace Regatta.Server.Promotions.Gossip;

/// <summary>Finds the standbys that this site could not follow after a promotion, because it cannot reach them. Thread-safe.</summary>
/// <remarks>
/// Only the node that makes the site's report checks. While all is well, it calls at most one standby a minute, and none that gossip has
/// just reached. A site that follows a relay checks nothing, because it would keep its relay.
/// </remarks>
internal sealed class StandbyReachabilityMonitor(
    SiteReachabilityProbe probe, EpochGossip gossip, SiteNodeRegistry registry, SiteLeadership leadership, TableCatalogue catalogue,
    PromotionRights rights, HealthReportCache reports, ServerOptions options, TimeProvider time, ILogger<StandbyReachabilityMonitor> logger)
    : IReportPart
{
    private const int MaxStandbysPerCheck = 4;

    private static readonly TimeSpan CheckInterval = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan RecheckInterval = TimeSpan.FromSeconds(10);

    // ReportGracePeriod > RecheckInterval + the longest probe. So other sites withdraw their failures before a standby that was down has
    // been back for this long.
    private static readonly TimeSpan ReportGracePeriod = TimeSpan.FromSeconds(30);

    // Only the loop uses these. Times are those of HealthReportCache.Uptime.
    private ReachabilityFailure[] _failures = [];
    private TimeSpan? _leaderSiteReachableSince;
    private TimeSpan _nextCheckAt;

    /// <summary>The value of <see cref="SiteReport.StandbyChecks"/>. Do not modify it.</summary>
    public StandbyChecks? Checks { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    public void AddToSiteReport(SiteReport report, NodeReports nodes) => report.StandbyChecks = Checks;

    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(CheckStandbysAsync, RecheckInterval, time, logger, stopping);

    private async Task CheckStandbysAsync(CancellationToken stopping)
    {
        // If this site is cut off, its failed calls say nothing about the standbys.
        if (catalogue.Group.LeaderNodeId != options.RaftNodeId || reports.RecentLeaderSite(leadership.SiteId) is not { } leaderSite)
        {
            (_failures, _leaderSiteReachableSince, Checks) = ([], null, null);
            return;
        }

        _leaderSiteReachableSince ??= reports.Uptime;
        ReachabilityFailure?[] results = await Task.WhenAll(ChooseStandbys(leaderSite).Select(site => CheckAsync(site, stopping)));
        _failures = [.. results.OfType<ReachabilityFailure>()];
        IEnumerable<StandbyChecks.Types.Failure> persistent = _failures
            .Where(failure => reports.Uptime - failure.Since >= ReportGracePeriod)
            .Select(
                static failure => new StandbyChecks.Types.Failure { Site = CommandProtoMapper.Id(failure.Site), Reason = failure.Reason });
        Checks = reports.Uptime - _leaderSiteReachableSince >= ReportGracePeriod ? new StandbyChecks { Failures = { persistent } } : null;
    }

    private Guid[] ChooseStandbys(Guid leaderSite)
    {
        bool isDue = reports.Uptime >= _nextCheckAt;
        if (leadership.Upstream.Relay is not null || (!isDue && _failures.Length == 0))
            return [];
        Guid[] standbys =
            [.. registry.AddressableNodes().Where(rights.MayLead).Select(static node => node.Site).Except([leadership.SiteId, leaderSite])];
        Guid[] failing = [.. _failures.Select(static failure => failure.Site).Intersect(standbys)];
        if (!isDue)
            return failing;
        _nextCheckAt = reports.Uptime + CheckInterval;
        IEnumerable<Guid> next = standbys.Except(failing).Shuffle().Where(site => !gossip.HasResponded(site, CheckInterval)).Take(1);
        // Drop the oldest failure if there are too many, so that standbys that are down for good cannot hide the others.
        return [.. failing.Concat(next).TakeLast(MaxStandbysPerCheck)];
    }

    private async Task<ReachabilityFailure?> CheckAsync(Guid site, CancellationToken stopping)
    {
        TimeSpan since = _failures.FirstOrDefault(failure => failure.Site == site)?.Since ?? reports.Uptime;
        string? problem = await probe.FindProblemAsync(site, registry.AddressesOf(site), stopping);
        return problem is null ? null : new(site, since, problem);
    }

    private sealed record ReachabilityFailure(Guid Site, TimeSpan Since, string Reason);
}
