using Microsoft.Extensions.Logging;
using Regatta.Server.FollowerSite;
using Regatta.Server.Sites;

namespace Regatta.Server.Relays;

/// <summary>
/// Behind a relay: finds out whether the leader site can be reached directly (<see cref="Upstream.Detours"/>). So clients do not wait for
/// connections that a firewall drops. It asks nothing while direct calls succeed.
/// </summary>
internal sealed class LeaderSiteReach(
    Upstream upstream, UpstreamRoutes routes, Offers offers, TimeProvider time, ILogger<LeaderSiteReach> logger)
{
    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(2);

    /// <summary>Runs until it is cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(CheckAsync, [upstream.Doubted], time, logger, cancellationToken);

    private async Task<TimeSpan> CheckAsync(CancellationToken cancellationToken)
    {
        if (upstream.Relay is null)
            return Timeout.InfiniteTimeSpan;
        bool[] answers =
            await Task.WhenAll(routes.LeaderAddresses().Select(node => offers.IdentifyAsync(node, Interval, cancellationToken)));
        upstream.Detours = !answers.Contains(true);
        return upstream.Detours ? Interval : Timeout.InfiniteTimeSpan;
    }
}
