namespace Regatta.Backups;

/// <summary>Ends a request that has stalled. A slow one may take as long as it needs. Thread-safe.</summary>
internal static class StallWatchdog
{
    private static readonly TimeSpan CheckInterval = TimeSpan.FromMinutes(1);

    /// <param name="getProgress">Returns a number that changes while the request advances. Is called while the request runs.</param>
    /// <exception cref="TimeoutException">The number was the same at two checks in a row. The request has been cancelled.</exception>
    public static async Task<T> RunAsync<T>(
        Func<CancellationToken, Task<T>> request, Func<long> getProgress, TimeProvider time, CancellationToken cancellationToken)
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        Task<T> reply = request(cancellation.Token);
        long previous;
        do
        {
            previous = getProgress();
            await ((Task)reply).WaitAsync(CheckInterval, time, CancellationToken.None)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (reply.IsCompleted)
                return await reply;
        }
        while (getProgress() != previous);

        await cancellation.CancelAsync();
        await ((Task)reply).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        throw new TimeoutException("the request made no progress for a minute");
    }
}
