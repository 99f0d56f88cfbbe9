using Regatta.Protocol.Channels;

namespace Regatta.Api.RemoteSites;

// Hedges lease renewals: if a node is slow to answer, the renewal is also sent to a second node. Connection keepalive pings take ten
// seconds to detect a node that is paused or has lost power, and many leases would expire in that time.
internal sealed partial class LeaderSiteCallRunner
{
    private static readonly TimeSpan HedgeDelay = TimeSpan.FromSeconds(1);

    /// <summary>
    /// Sends an idempotent call to <paramref name="route"/>, and also to a second node if the reply is slow. The first attempt keeps
    /// running, because the link might just be slow. If the second node succeeds first, its reply is returned and later calls go to it.
    /// Errors from the second node are ignored.
    /// </summary>
    private async Task<T> HedgeAsync<T>(
        Func<ChannelRoute, CancellationToken, Task<T>> send, ChannelRoute route, LeaderSiteCallRouter attempts, CancellationToken token)
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(token);
        Task<T> first = send(route, cancellation.Token);
        await ((Task)first).WaitAsync(HedgeDelay, time, CancellationToken.None).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (first.IsCompleted || attempts.RouteAfter(route) is not { } next)
            return await first;

        Task<T> second = send(next, cancellation.Token);
        try
        {
            if (await Task.WhenAny(first, second) == first || !second.IsCompletedSuccessfully)
                return await first;
            attempts.SkipNode(route);
            return await second;
        }
        finally
        {
            await cancellation.CancelAsync();
            await ((Task)Task.WhenAll(first, second)).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }
}
