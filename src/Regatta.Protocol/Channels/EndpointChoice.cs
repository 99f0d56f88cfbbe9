namespace Regatta.Protocol.Channels;

/// <summary>Asks a node how far its data is behind.</summary>
/// <returns>The lag, or null if the node answers but cannot tell. The task fails if the node is unreachable.</returns>
internal delegate Task<TimeSpan?> LagProbe(ChannelRoute node, CancellationToken cancellationToken);

/// <summary>
/// Chooses between the nodes of a <see cref="ChannelSet"/> by their progress, for sites and clients alike. A stale or silent node is left
/// only for one that has proved to be better. See docs/design/decisions/0076. Thread-safe.
/// </summary>
/// <param name="tolerance">A node that lags by no more than this is not compared with others.</param>
internal sealed class EndpointChoice(ChannelSet nodes, TimeSpan tolerance, TimeProvider time)
{
    /// <summary>The trailer of a table's gRPC health check in which a node states its lag, in milliseconds.</summary>
    public const string LagTrailer = "regatta-lag-ms";

    /// <summary>A node that lags by more than this is stale.</summary>
    public static readonly TimeSpan MaxLag = TimeSpan.FromSeconds(5);

    /// <summary>How much better another node must be. It exceeds the longest supported round trip.</summary>
    public static readonly TimeSpan Margin = TimeSpan.FromSeconds(2.5);

    // Enough for a new connection, which takes four round trips.
    private static readonly TimeSpan Timeout = TimeSpan.FromSeconds(12);

    /// <summary>Probes a node, and the others too if it is stale or silent. If one is better, new calls go to that one.</summary>
    /// <returns>True if the caller should move its streams away from the node. Never fails; false if cancelled.</returns>
    public async Task<bool> ReviewAsync(ChannelRoute node, LagProbe probe, CancellationToken cancellationToken)
    {
        using CancellationTokenSource timeout = new(Timeout, time);
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, timeout.Token);
        Task<Response?> own = AskAsync(node, probe, ending.Token);
        if (await WithinAsync(own, Margin).ConfigureAwait(false) && await own.ConfigureAwait(false) is { } answer && !Lags(answer))
            return false;

        List<Task<Response?>> others = [.. nodes.Except(node).Select(other => AskAsync(other, probe, ending.Token))];
        try
        {
            while (others.Count > 0)
            {
                Task<Response?> first = await Task.WhenAny(others).ConfigureAwait(false);
                others.Remove(first);
                if (await first.ConfigureAwait(false) is { } other && await IsBetterAsync(other, own).ConfigureAwait(false)
                    && !cancellationToken.IsCancellationRequested)
                {
                    nodes.Switch(node, other.Node);
                    return true;
                }
            }

            return false;
        }
        finally
        {
            await ending.CancelAsync().ConfigureAwait(false);
            await Task.WhenAll([own, .. others]).ConfigureAwait(false);
        }
    }

    /// <summary>
    /// Compares another node with the one in use. If that one is still silent, it gets a little more time, or all the remaining time if
    /// the other one is stale.
    /// </summary>
    private async Task<bool> IsBetterAsync(Response other, Task<Response?> own) =>
        !await WithinAsync(own, other.IsStale ? Timeout : Margin).ConfigureAwait(false)
        || await own.ConfigureAwait(false) is not { } current
        || (Lags(current) && other.Lag + Margin < current.Lag);

    private bool Lags(Response response) => response.Lag > tolerance;

    private async Task<bool> WithinAsync(Task task, TimeSpan timeout)
    {
        await task.WaitAsync(timeout, time).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return task.IsCompleted;
    }

    /// <returns>Null if the node has not answered.</returns>
    private static async Task<Response?> AskAsync(ChannelRoute node, LagProbe probe, CancellationToken cancellationToken)
    {
        Task<TimeSpan?> lag = probe(node, cancellationToken);
        await ((Task)lag).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return lag.IsCompletedSuccessfully ? new Response(node, await lag.ConfigureAwait(false)) : null;
    }

    /// <summary>A node's answer to a probe.</summary>
    private sealed record Response(ChannelRoute Node, TimeSpan? Lag)
    {
        public bool IsStale => Lag > MaxLag;
    }
}
