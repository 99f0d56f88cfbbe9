using Regatta.Protocol.Channels;

namespace Regatta.Api.RemoteSites;

// Keepalive pings take ten seconds to detect a node that is paused or has lost power. Many leases are shorter.
internal sealed partial class LeaderSiteCalls
{
    private static readonly TimeSpan HedgeDelay = TimeSpan.FromSeconds(1);

    /// <summary>
    /// Sends a repeatable call to the next node, too, if the first one is slow. The first call continues, because the link may be slow. If
    /// the next node succeeds sooner, later calls go there. Errors are always those of <paramref name="route"/>.
    /// </summary>
    private async Task<T> HedgeAsync<T>(
        Func<ChannelRoute, CancellationToken, Task<T>> send, ChannelRoute route, LeaderSiteAttempts attempts, CancellationToken token)
    {
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(token);
        Task<T> first = send(route, ending.Token);
        await ((Task)first).WaitAsync(HedgeDelay, time, CancellationToken.None).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (first.IsCompleted || attempts.After(route) is not { } next)
            return await first;

        Task<T> second = send(next, ending.Token);
        try
        {
            if (await Task.WhenAny(first, second) == first || !second.IsCompletedSuccessfully)
                return await first;
            attempts.Skip(route);
            return await second;
        }
        finally
        {
            await ending.CancelAsync();
            await ((Task)Task.WhenAll(first, second)).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }
}
