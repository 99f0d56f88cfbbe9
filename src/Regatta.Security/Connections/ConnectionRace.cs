namespace Regatta.Security.Connections;

/// <summary>Runs connection attempts with staggered starts, and keeps the first that succeeds (RFC 8305, section 5).</summary>
internal static class ConnectionRace
{
    /// <param name="attempts">In order of preference. Each must end promptly when it is cancelled.</param>
    /// <param name="attemptDelay">Completes when the next attempt is due. A failure also starts the next attempt.</param>
    /// <param name="summarize">Makes one error from those of all attempts, which are in the attempts' order.</param>
    public static async Task<T> RunAsync<T>(
        IReadOnlyList<Func<CancellationToken, Task<T>>> attempts, Func<CancellationToken, Task> attemptDelay,
        Func<ConnectException[], ConnectException> summarize, CancellationToken token)
        where T : IDisposable
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(token);
        ConnectException[] failures = new ConnectException[attempts.Count];
        Dictionary<Task<T>, int> running = [];
        try
        {
            for (int next = 0; next < attempts.Count || running.Count > 0; next++)
            {
                if (next < attempts.Count)
                    running.Add(attempts[next](cancellation.Token), next);
                Task[] events = next + 1 < attempts.Count ? [.. running.Keys, attemptDelay(cancellation.Token)] : [.. running.Keys];
                Task first = await Task.WhenAny(events).ConfigureAwait(false);
                token.ThrowIfCancellationRequested();
                if (first is not Task<T> completed || !running.Remove(completed, out int index))
                    continue;
                try
                {
                    return await completed.ConfigureAwait(false);
                }
                catch (ConnectException e)
                {
                    failures[index] = e;
                }
            }

            throw summarize(failures);
        }
        finally
        {
            await cancellation.CancelAsync().ConfigureAwait(false);
            foreach (Task<T> loser in running.Keys)
            {
                await ((Task)loser).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                if (loser.IsCompletedSuccessfully)
                    (await loser.ConfigureAwait(false)).Dispose();
            }
        }
    }
}
