using Microsoft.Extensions.Logging;
using Regatta.Replication.Relays;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Staleness;

namespace Regatta.Server.Sites.Relays;

/// <summary>
/// Chooses the site that this node replicates from (its upstream), using the rules of <see cref="UpstreamChoice"/>. As long as the
/// preferred upstream keeps the tables fresh, the node does not ask other sites how fresh they are.
/// </summary>
internal sealed partial class UpstreamSelector(
    SiteLeadership leadership, UpstreamRoutes routes, Offers offers, CycleTrace cycles, IRemoteSites sites, FreshnessProbes probes,
    LeaderSiteProbe upstream, TimeProvider time, ILogger<UpstreamSelector> logger)
{
    private static readonly TimeSpan LookInterval = TimeSpan.FromMilliseconds(250);
    private static readonly TimeSpan AskInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan ReachInterval = TimeSpan.FromSeconds(2);

    private readonly UpstreamChoice _choice = new(offers.Margin);
    private readonly long _started = time.GetTimestamp();

    // When its tables are staler than this, the node starts asking other possible upstreams how fresh they are. The value is below the
    // threshold for switching upstreams, so that their answers arrive in time.
    private readonly TimeSpan _fresh = offers.Margin * 0.75;

    private TimeSpan Now => time.GetElapsedTime(_started);

    /// <summary>
    /// Keeps choosing the best upstream until cancelled. Returns at once if no upstream is configured. Call it only once.
    /// </summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        if (!routes.IsConfigured)
            return;
        await IdentifyAsync(routes.Unidentified, cancellationToken);
        await WorkLoop.RunAllAsync(
            [
                token => WorkLoop.RunAsync(IdentifyAsync, AskInterval, time, logger, token),
                token => WorkLoop.RunAsync(LookAsync, [leadership.UpstreamChanged], time, logger, token),
                token => WorkLoop.RunAsync(CheckReachAsync, [leadership.ReachDoubted], time, logger, token),
            ],
            cancellationToken);
    }

    /// <summary>Keeps choosing among the nodes of the upstream until cancelled. Call it only once.</summary>
    public Task ReviewNodesAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(offers.ReviewUpstreamAsync, ReachInterval, time, logger, cancellationToken);

    private static TimeSpan Worst(UpstreamOffer offer, UpstreamOffer own) => own.Staleness.Keys.Max(offer.Of);

    private Task IdentifyAsync(CancellationToken cancellationToken) =>
        IdentifyAsync(routes.Unidentified.Concat(routes.Informants()), cancellationToken);

    private Task IdentifyAsync(IEnumerable<Uri> nodes, CancellationToken cancellationToken) => routes.MayUseRelays
        ? Task.WhenAll(nodes.Select(node => offers.IdentifyAsync(node, AskInterval, cancellationToken)))
        : Task.CompletedTask;

    private async Task<TimeSpan> LookAsync(CancellationToken cancellationToken)
    {
        UpstreamRoute[] relays = routes.MayUseRelays ? routes.Relays() : [];
        if (relays.Length == 0)
        {
            if (routes.MustChoose)
                routes.Use(route: null);
            return Rest(AskInterval);
        }

        if (cycles.IsRepeatDue && leadership.Upstream.Relay is not null && upstream.Outage is null && !_choice.IsPending)
            await LeaveCycleAsync(sites.UpstreamNode, cancellationToken);
        UpstreamRoute[] all = [.. relays, new UpstreamRoute(Relay: null, Addresses: [], routes.LeaderSiteRank)];
        int current = routes.MustChoose ? -1
            : leadership.Upstream.Relay is null ? relays.Length
            : Array.FindIndex(relays, route => route.Addresses[0] == sites.UpstreamNode);
        UpstreamOffer own = offers.Own();
        // The upstream counts as healthy only if there is a table besides the catalogue (Count > 1). The catalogue's staleness is not
        // tracked, so the catalogue alone cannot show whether the upstream works. Nor can fresh tables, because peers may supply them.
        bool isWell = current >= 0 && own.Staleness.Count > 1 && Worst(own, own) <= _fresh + probes.Slack && !offers.IsInterrupted()
            && upstream.Outage is null;
        if (isWell && all.All(route => route.Rank >= all[current].Rank))
            return Rest(LookInterval);

        all[^1] = all[^1] with { Addresses = leadership.Upstream is { Relay: not null, Detours: true } ? [] : routes.LeaderAddresses() };
        await ChooseAsync(all, current, own, isWell, cancellationToken);
        // Check more often while a switch is pending or the tables have just become stale, so that the node switches promptly.
        bool isUrgent = _choice.IsPending || (!isWell && own.Staleness.Count > 1 && Worst(own, own) < 2 * offers.Margin);
        // Add jitter, so that two sites that tried to choose each other as upstream do not retry at the same time.
        return (isUrgent ? AskInterval / 2 : AskInterval) * (1 - (Random.Shared.NextDouble() / 2));
    }

    /// <summary>
    /// Checks whether a node that follows a relay can also reach the leader site directly. If not, calls go through the relay, so that they
    /// do not hang at a firewall that drops packets.
    /// </summary>
    private async Task<TimeSpan> CheckReachAsync(CancellationToken cancellationToken)
    {
        if (leadership.Upstream.Relay is null)
            return Timeout.InfiniteTimeSpan;
        bool[] answers =
            await Task.WhenAll(routes.LeaderAddresses().Select(node => offers.IdentifyAsync(node, ReachInterval, cancellationToken)));
        leadership.Report(new SiteEvent.Reach(IsDirect: answers.Contains(true)));
        return leadership.Upstream.Detours ? ReachInterval : Timeout.InfiniteTimeSpan;
    }

    private TimeSpan Rest(TimeSpan interval)
    {
        _choice.Reset();
        leadership.Report(new SiteEvent.FindCycle(null));
        return interval;
    }

    private async Task ChooseAsync(UpstreamRoute[] all, int current, UpstreamOffer own, bool isWell, CancellationToken cancellationToken)
    {
        TimeSpan asked = Now;
        UpstreamOffer present = isWell ? own : current < 0 ? UpstreamOffer.None : await offers.AskAsync(all[current], cancellationToken);
        bool suffices = isWell || Worst(present, own) <= _fresh;
        UpstreamCandidate[] candidates = await Task.WhenAll(all.Select(async (route, index) => new UpstreamCandidate(
            route.Rank,
            index == current ? present
            : suffices && route.Rank >= all[current].Rank ? UpstreamOffer.None
            : await offers.AskAsync(route, cancellationToken))));
        cancellationToken.ThrowIfCancellationRequested();
        // Start over if the current upstream was dropped while we were querying the candidates. That happens when a different site answers
        // at the upstream's address.
        if (current >= 0 && routes.MustChoose)
            return;

        while (_choice.Choose(own, candidates, current, asked, Now) is { } next)
        {
            // Keep a working upstream until the relay is connected. That takes four round trips, in which no change would arrive.
            if (suffices && all[next].Relay is not null)
                await sites.PrepareUpstreamAsync(all[next].Addresses[0], cancellationToken);
            if (await TryMoveAsync(all[next], candidates[next].Offer.Node!, cancellationToken))
                return;
            candidates[next] = candidates[next] with { Offer = UpstreamOffer.None };
        }

        if (current < 0)
            routes.Use(route: null);
        else if (!_choice.IsPending && Worst(own, own) > 2 * offers.Margin && all[current] is { Relay: not null } relay && !suffices)
            await LeaveCycleAsync(relay.Addresses[0], cancellationToken);
    }

    private async Task LeaveCycleAsync(Uri relay, CancellationToken cancellationToken)
    {
        if (await cycles.FindAsync(relay, isRecheck: true, cancellationToken) is not { } cycle)
            return;
        Report(cycle);
        routes.Abandon();
    }

    private async Task<bool> TryMoveAsync(UpstreamRoute route, Uri node, CancellationToken cancellationToken)
    {
        if (route.Relay is null)
        {
            routes.Use(route, node);
        }
        else if (await cycles.TryMoveAsync(route.Addresses[0], () => routes.Use(route), cancellationToken) is { } cycle)
        {
            Report(cycle);
            return false;
        }

        _choice.Reset();
        LogMoved(route.Relay?.Name ?? "the leader site", node.Authority);
        return true;
    }

    private void Report(string cycle)
    {
        if (leadership.Upstream.Cycle is null)
            LogCycle(cycle);
        leadership.Report(new SiteEvent.FindCycle(cycle));
    }

    [LoggerMessage(LogLevel.Information, "Upstream changed to {Site} at {Address}")]
    private partial void LogMoved(string site, string address);

    [LoggerMessage(LogLevel.Error, "Cycle of upstreams refused: {Reason}")]
    private partial void LogCycle(string reason);
}
