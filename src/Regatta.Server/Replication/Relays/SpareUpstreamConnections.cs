using Microsoft.Extensions.Logging;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.FollowerSite;

namespace Regatta.Server.Replication.Relays;

/// <summary>
/// Keeps connections open to every node that this node could replicate from, if one of them is distant. A new connection takes four round
/// trips, and a failover needs up to two in a row: one to ask for an offer, and one to replicate. See
/// docs/design/replication.md#distant-and-thin-links.
/// </summary>
internal sealed class SpareUpstreamConnections(
    UpstreamRoutes routes, UpstreamOfferExchange offers, RoundTripTracker trips, TimeProvider time,
    ILogger<SpareUpstreamConnections> logger)
{
    // One slow answer proves nothing, because it can include a handshake or a pause.
    private const int MinDistantAnswers = 3;

    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(1);

    // An unused gossip connection is closed after 15 seconds.
    private static readonly TimeSpan RefreshInterval = TimeSpan.FromSeconds(10);

    // Each node has its own pace, so that a silent one does not delay the others.
    private readonly Dictionary<Uri, Task> _callsByNode = [];

    /// <summary>Runs until cancelled. Call it only once.</summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        await WorkLoop.RunAsync(CheckAsync, CheckInterval, time, logger, cancellationToken);
        await Task.WhenAll(_callsByNode.Values).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private async Task CheckAsync(CancellationToken cancellationToken)
    {
        foreach ((Uri node, Task call) in _callsByNode.Where(static call => call.Value.IsCompleted).ToArray())
        {
            _callsByNode.Remove(node);
            await call;
        }

        Uri[] nodes = routes.PossibleUpstreamNodes();
        if (nodes.Length < 2)
            return;
        bool hasDistantNode = nodes.Any(node => trips.CountDistantAnswers(node) >= MinDistantAnswers);
        foreach (Uri node in nodes.Where(node => !_callsByNode.ContainsKey(node)))
        {
            if (hasDistantNode)
                _callsByNode[node] = RefreshAsync(node, cancellationToken);
            else if (trips.CountDistantAnswers(node) > 0)
                _callsByNode[node] = MeasureAsync(node, cancellationToken);
        }
    }

    /// <summary>Calls a node over the connection for offers.</summary>
    private Task<bool> MeasureAsync(Uri node, CancellationToken cancellationToken) =>
        offers.TryIdentifySiteAsync(node, RoundTripTracker.MaxTimeout, cancellationToken);

    /// <summary>Uses both connections to a node. If one fails, this ends early, so that the next check tries again.</summary>
    private async Task RefreshAsync(Uri node, CancellationToken cancellationToken)
    {
        long startedAt = time.GetTimestamp();
        bool[] results = await Task.WhenAll(MeasureAsync(node, cancellationToken), offers.TryPreconnectAsync(node, cancellationToken));
        TimeSpan pause = RefreshInterval - time.GetElapsedTime(startedAt);
        if (!results.Contains(false) && pause > TimeSpan.Zero)
            await Task.Delay(pause, time, cancellationToken);
    }
}
