using Microsoft.Extensions.Logging;
using Regatta.Replication.Relays;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication.Relays;

/// <summary>
/// Chooses the site that this node replicates from (its upstream), using the rules of <see cref="UpstreamSwitchPolicy"/>. As long as the
/// preferred upstream keeps the tables fresh, the node does not ask other sites how fresh they are.
/// </summary>
internal sealed partial class UpstreamSelector(
    SiteLeadership leadership, UpstreamRoutes routes, UpstreamOfferExchange offers, ReplicationCycleDetector cycles,
    IRemoteSiteClient sites, WatermarkRefresher probes, UpstreamWatermarkProbe upstream, TimeProvider time,
    ILogger<UpstreamSelector> logger)
{
    private static readonly TimeSpan CheckInterval = TimeSpan.FromMilliseconds(250);
    private static readonly TimeSpan OfferQueryInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan ReachabilityInterval = TimeSpan.FromSeconds(2);

    private readonly UpstreamSwitchPolicy _switchPolicy = new(offers.StalenessMargin);
    private readonly long _startedAt = time.GetTimestamp();

    // When its tables are staler than this, the node starts asking other possible upstreams how fresh they are. The value is below the
    // threshold for switching upstreams, so that their answers arrive in time.
    private readonly TimeSpan _queryOffersStaleness = offers.StalenessMargin * 0.75;

    private TimeSpan Now => time.GetElapsedTime(_startedAt);

    /// <summary>Returns at once if no upstream is configured. Call it only once.</summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        if (!routes.IsConfigured)
            return;
        await IdentifyAsync(routes.UnidentifiedAddresses, cancellationToken);
        await WorkLoop.RunAllAsync(
            [
                token => WorkLoop.RunAsync(IdentifyCandidatesAsync, OfferQueryInterval, time, logger, token),
                token => WorkLoop.RunAsync(CheckAsync, [leadership.UpstreamChanged], time, logger, token),
                token => WorkLoop.RunAsync(CheckReachabilityAsync, [leadership.DirectRouteCheckRequested], time, logger, token),
            ],
            cancellationToken);
    }

    /// <summary>Keeps choosing among the nodes of the upstream until cancelled. Call it only once.</summary>
    public Task RunNodeSelectionAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(offers.ReselectUpstreamNodeAsync, ReachabilityInterval, time, logger, cancellationToken);

    private static TimeSpan WorstStaleness(UpstreamOffer offer, UpstreamOffer local) => local.StalenessByGroup.Keys.Max(offer.StalenessOf);

    private Task IdentifyCandidatesAsync(CancellationToken cancellationToken) =>
        IdentifyAsync(routes.UnidentifiedAddresses.Concat(routes.PickDiscoveryNodes()), cancellationToken);

    private Task IdentifyAsync(IEnumerable<Uri> nodes, CancellationToken cancellationToken)
    {
        if (routes.MayUseRelays)
            return Task.WhenAll(nodes.Select(node => offers.TryIdentifySiteAsync(node, OfferQueryInterval, cancellationToken)));
        return Task.CompletedTask;
    }

    private async Task<TimeSpan> CheckAsync(CancellationToken cancellationToken)
    {
        UpstreamRoute[] relays = routes.MayUseRelays ? routes.RelayRoutes() : [];
        if (relays.Length == 0)
        {
            if (routes.NeedsUpstream)
                routes.SetUpstream(route: null);
            return ResetSelection(OfferQueryInterval);
        }

        if (cycles.IsRecheckDue && leadership.Upstream.Relay is not null && upstream.Outage is null && !_switchPolicy.IsSwitchPending)
            await LeaveCycleAsync(sites.UpstreamNode, cancellationToken);
        UpstreamRoute[] allRoutes = [.. relays, new UpstreamRoute(Relay: null, Addresses: [], routes.LeaderSiteRank)];
        int current = FindCurrentRoute(relays);
        UpstreamOffer local = offers.GetLocalStalenessOffer();
        bool isHealthy = current >= 0 && IsUpstreamHealthy(local);
        if (isHealthy && allRoutes.All(route => route.PreferenceRank >= allRoutes[current].PreferenceRank))
            return ResetSelection(CheckInterval);

        allRoutes[^1] = allRoutes[^1] with
        {
            Addresses = leadership.Upstream is { Relay: not null, ForwardsViaRelay: true } ? [] : routes.LeaderAddresses(),
        };
        await ChooseAsync(allRoutes, current, local, isHealthy, cancellationToken);
        // Check more often while a switch is pending or the tables have just become stale, so that the node switches promptly.
        bool isUrgent = _switchPolicy.IsSwitchPending
            || (!isHealthy && local.StalenessByGroup.Count > 1 && WorstStaleness(local, local) < 2 * offers.StalenessMargin);
        // Add jitter, so that two sites that tried to choose each other as upstream do not retry at the same time.
        return (isUrgent ? OfferQueryInterval / 2 : OfferQueryInterval) * (1 - (Random.Shared.NextDouble() / 2));
    }

    /// <returns>The index of the current relay, <c>relays.Length</c> for the leader site, or -1 if the upstream is neither.</returns>
    private int FindCurrentRoute(UpstreamRoute[] relays)
    {
        if (routes.NeedsUpstream)
            return -1;
        if (leadership.Upstream.Relay is null)
            return relays.Length;
        return Array.FindIndex(relays, route => route.Addresses[0] == sites.UpstreamNode);
    }

    private bool IsUpstreamHealthy(UpstreamOffer local)
    {
        // The catalogue's staleness is not tracked, so the catalogue alone cannot show whether the upstream works.
        bool hasTableBesidesCatalogue = local.StalenessByGroup.Count > 1;
        if (!hasTableBesidesCatalogue)
            return false;
        // Fresh tables are not enough either, because peers may supply them.
        bool isFresh = WorstStaleness(local, local) <= _queryOffersStaleness + probes.ExtraIdleStaleness;
        return isFresh && !offers.IsInterrupted() && upstream.Outage is null;
    }

    /// <summary>
    /// Checks whether a node that follows a relay can also reach a working node of the leader site directly. If not, calls go through the
    /// relay, so that they do not hang at a firewall that drops packets.
    /// </summary>
    private async Task<TimeSpan> CheckReachabilityAsync(CancellationToken cancellationToken)
    {
        if (leadership.Upstream.Relay is null)
            return Timeout.InfiniteTimeSpan;
        bool[] results =
            await Task.WhenAll(
                routes.LeaderAddresses().Select(node => offers.TakesCallsAsync(node, ReachabilityInterval, cancellationToken)));
        leadership.Apply(new SiteEvent.ReachabilityChanged(CanReachLeaderSite: results.Contains(true)));
        return leadership.Upstream.ForwardsViaRelay ? ReachabilityInterval : Timeout.InfiniteTimeSpan;
    }

    private TimeSpan ResetSelection(TimeSpan interval)
    {
        _switchPolicy.Reset();
        leadership.Apply(new SiteEvent.CycleChecked(null));
        return interval;
    }

    private async Task ChooseAsync(
        UpstreamRoute[] allRoutes, int current, UpstreamOffer local, bool isHealthy, CancellationToken cancellationToken)
    {
        TimeSpan queriedAt = Now;
        OfferRound round = new(offers, allRoutes, time, cancellationToken);
        if (upstream.Outage is not null)
            round.BeginFailover();
        UpstreamOffer currentOffer = UpstreamOffer.None;
        if (isHealthy)
            currentOffer = local;
        else if (current >= 0)
            currentOffer = await round.GetOfferOfCurrentAsync(current);
        bool isFreshEnough = isHealthy || WorstStaleness(currentOffer, local) <= _queryOffersStaleness;
        UpstreamCandidate[] candidates = await Task.WhenAll(allRoutes.Select(GetCandidateAsync));
        cancellationToken.ThrowIfCancellationRequested();
        // Start over if the current upstream was dropped while we were querying the candidates. That happens when a different site answers
        // at the upstream's address.
        if (current >= 0 && routes.NeedsUpstream)
            return;

        while (_switchPolicy.Choose(local, candidates, current, queriedAt, Now) is { } next)
        {
            // Keep a working upstream until the relay is connected. That takes four round trips, in which no change would arrive.
            bool mayLeave = !isFreshEnough || upstream.Outage is not null || allRoutes[next].Relay is null
                || await TryPreconnectAsync(allRoutes[next].Addresses[0], cancellationToken);
            if (mayLeave && await TrySwitchAsync(allRoutes[next], candidates[next].Offer.NodeUrl!, round.IsFailover, cancellationToken))
                return;
            candidates[next] = candidates[next] with { Offer = UpstreamOffer.None };
        }

        if (current < 0)
        {
            routes.SetUpstream(route: null);
            return;
        }

        if (_switchPolicy.IsSwitchPending || isFreshEnough)
            return;
        bool isStale = WorstStaleness(local, local) > 2 * offers.StalenessMargin;
        // A trace of a silent relay would only delay the next choice.
        bool isAnsweringRelay = allRoutes[current].Relay is not null && currentOffer.NodeUrl is not null;
        if (isStale && isAnsweringRelay)
            await LeaveCycleAsync(allRoutes[current].Addresses[0], cancellationToken);

        async Task<UpstreamCandidate> GetCandidateAsync(UpstreamRoute route, int index)
        {
            if (index == current)
                return new(route.PreferenceRank, currentOffer);
            if (isFreshEnough && route.PreferenceRank >= allRoutes[current].PreferenceRank)
                return new(route.PreferenceRank, UpstreamOffer.None);
            return new(route.PreferenceRank, await round.GetOfferAsync(index));
        }
    }

    /// <summary>Gives up if the current upstream fails meanwhile, so that a silent relay does not delay the failover.</summary>
    private async Task<bool> TryPreconnectAsync(Uri relay, CancellationToken cancellationToken)
    {
        Task<bool> connecting = offers.TryPreconnectAsync(relay, cancellationToken);
        while (!connecting.IsCompleted && upstream.Outage is null)
            await await Task.WhenAny(connecting, Task.Delay(CheckInterval, time, cancellationToken));
        return connecting.IsCompleted && await connecting;
    }

    private async Task LeaveCycleAsync(Uri relay, CancellationToken cancellationToken)
    {
        if (await cycles.RecheckAsync(relay, cancellationToken) is not { } cycle)
            return;
        ReportCycle(cycle);
        routes.ClearUpstream();
    }

    private async Task<bool> TrySwitchAsync(UpstreamRoute route, Uri node, bool isFailover, CancellationToken cancellationToken)
    {
        string? cycle = null;
        if (route.Relay is null)
            routes.SetUpstream(route, node);
        else
            cycle = await cycles.TrySwitchAsync(route.Addresses[0], () => routes.SetUpstream(route), isFailover, cancellationToken);
        if (cycle is not null)
        {
            ReportCycle(cycle);
            return false;
        }

        _switchPolicy.Reset();
        LogMoved(route.Relay?.Name ?? "the leader site", node.Authority);
        return true;
    }

    private void ReportCycle(string cycle)
    {
        if (leadership.Upstream.CycleWarning is null)
            LogCycle(cycle);
        leadership.Apply(new SiteEvent.CycleChecked(cycle));
    }

    [LoggerMessage(LogLevel.Information, "Upstream changed to {Site} at {Address}")]
    private partial void LogMoved(string site, string address);

    [LoggerMessage(LogLevel.Error, "Cycle of upstreams refused: {Reason}")]
    private partial void LogCycle(string reason);
}
