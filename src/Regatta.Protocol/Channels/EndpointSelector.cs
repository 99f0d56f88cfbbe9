namespace Regatta.Protocol.Channels;

/// <summary>Asks a node how far its data is behind.</summary>
/// <returns>The lag, or null if the node answers but cannot tell. The task fails if the node is unreachable.</returns>
internal delegate Task<TimeSpan?> LagProbe(ChannelRoute node, CancellationToken cancellationToken);

/// <summary>
/// Chooses between the nodes of a <see cref="ChannelSet"/> by their progress, for sites and clients alike. A stale or silent node is left
/// only for one that has proved to be better. See docs/design/interfaces.md#choosing-an-endpoint. Thread-safe.
/// </summary>
/// <param name="lagTolerance">A node that lags by no more than this is not compared with others.</param>
internal sealed class EndpointSelector(ChannelSet nodes, TimeSpan lagTolerance, TimeProvider time)
{
    /// <summary>The trailer of a table's gRPC health check in which a node states its lag, in milliseconds.</summary>
    public const string LagTrailerName = "regatta-lag-ms";

    /// <summary>A node that lags by more than this is stale.</summary>
    public static readonly TimeSpan StaleLagThreshold = TimeSpan.FromSeconds(5);

    /// <summary>How much better another node must be. It exceeds the longest supported round trip.</summary>
    public static readonly TimeSpan MinLagGainToSwitch = TimeSpan.FromSeconds(2.5);

    // Enough for a new connection, which takes four round trips.
    private static readonly TimeSpan ProbeTimeout = TimeSpan.FromSeconds(12);

    /// <summary>Probes a node, and the others too if it is stale or silent. If one is better, new calls go to that one.</summary>
    /// <returns>True if the caller should move its streams away from the node. Never fails; false if cancelled.</returns>
    public async Task<bool> TrySwitchAsync(ChannelRoute node, LagProbe probe, CancellationToken cancellationToken)
    {
        using CancellationTokenSource timeout = new(ProbeTimeout, time);
        using CancellationTokenSource linkedCts = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, timeout.Token);
        Task<LagProbeResult?> currentProbe = ProbeAsync(node, probe, linkedCts.Token);
        if (await CompletesWithinAsync(currentProbe, MinLagGainToSwitch).ConfigureAwait(false)
            && await currentProbe.ConfigureAwait(false) is { } result && !IsLagging(result))
            return false;

        List<Task<LagProbeResult?>> otherProbes =
            [.. nodes.GetRoutesExcept(node).Select(candidate => ProbeAsync(candidate, probe, linkedCts.Token))];
        try
        {
            while (otherProbes.Count > 0)
            {
                Task<LagProbeResult?> completedProbe = await Task.WhenAny(otherProbes).ConfigureAwait(false);
                otherProbes.Remove(completedProbe);
                if (await completedProbe.ConfigureAwait(false) is { } candidate
                    && await IsBetterAsync(candidate, currentProbe).ConfigureAwait(false) && !cancellationToken.IsCancellationRequested)
                {
                    nodes.FailOver(node, candidate.Node);
                    return true;
                }
            }

            return false;
        }
        finally
        {
            await linkedCts.CancelAsync().ConfigureAwait(false);
            await Task.WhenAll([currentProbe, .. otherProbes]).ConfigureAwait(false);
        }
    }

    /// <summary>
    /// Compares another node with the one in use. If that one is still silent, it gets a little more time, or all the remaining time if
    /// the other one is stale.
    /// </summary>
    private async Task<bool> IsBetterAsync(LagProbeResult candidate, Task<LagProbeResult?> currentProbe)
    {
        TimeSpan patience = candidate.IsStale ? ProbeTimeout : MinLagGainToSwitch;
        bool hasAnswered = await CompletesWithinAsync(currentProbe, patience).ConfigureAwait(false);
        if (!hasAnswered)
            return true;
        if (await currentProbe.ConfigureAwait(false) is not { } current)
            return true;
        return IsLagging(current) && candidate.Lag + MinLagGainToSwitch < current.Lag;
    }

    private bool IsLagging(LagProbeResult result) => result.Lag > lagTolerance;

    private async Task<bool> CompletesWithinAsync(Task task, TimeSpan timeout)
    {
        await task.WaitAsync(timeout, time).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return task.IsCompleted;
    }

    /// <returns>Null if the node has not answered.</returns>
    private static async Task<LagProbeResult?> ProbeAsync(ChannelRoute node, LagProbe probe, CancellationToken cancellationToken)
    {
        Task<TimeSpan?> lag = probe(node, cancellationToken);
        await ((Task)lag).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (!lag.IsCompletedSuccessfully)
            return null;
        return new LagProbeResult(node, await lag.ConfigureAwait(false));
    }

    private sealed record LagProbeResult(ChannelRoute Node, TimeSpan? Lag)
    {
        public bool IsStale => Lag > StaleLagThreshold;
    }
}
