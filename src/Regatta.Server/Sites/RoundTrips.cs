using System.Collections.Concurrent;
using Regatta.Core;
using Regatta.Replication.Pull;

namespace Regatta.Server.Sites;

/// <summary>
/// Measures the response times of remote nodes, to distinguish slow links from dead ones. A caller waits only briefly, but its call
/// continues in the background. A late answer is still processed, and lengthens the next wait for that node. Thread-safe.
/// </summary>
internal sealed class RoundTrips(TimeProvider time)
{
    /// <summary>The number of addresses above which a node forgets what it has measured.</summary>
    public const int MaxAddresses = 5_000;

    /// <summary>
    /// The time after which a call is cancelled, even in the background. It leaves room for the first call on a connection, which needs
    /// four round trips of up to two seconds each.
    /// </summary>
    public static readonly TimeSpan Longest = TimeSpan.FromSeconds(12);

    private static readonly TimeSpan Negligible = TimeSpan.FromMilliseconds(250);

    private readonly ConcurrentDictionary<Uri, TimeSpan> _slow = new();

    /// <summary>How long to wait for a node, given how long its last answer took.</summary>
    /// <param name="least">The minimum wait, which is used for a node that answers quickly or has never answered.</param>
    /// <param name="trips">How many round trips the call may need.</param>
    public TimeSpan Patience(Uri node, TimeSpan least, int trips = 2) =>
        TimeSpan.FromTicks(Math.Min((least + (trips * _slow.GetValueOrDefault(node))).Ticks, Longest.Ticks));

    /// <summary>Makes a call, and waits for it for at most <paramref name="patience"/>.</summary>
    /// <param name="call">
    /// Makes the call and processes its answer. If there is no answer, it returns null or throws as <see cref="IRemoteSites"/> does.
    /// </param>
    /// <returns>The answer, or null if none arrived in time.</returns>
    public async Task<T?> AskAsync<T>(Uri node, TimeSpan patience, Func<CancellationToken, Task<T?>> call, CancellationToken stopping)
        where T : class
    {
        Task<T?> running = MeasureAsync(node, call, stopping);
        await ((Task)running).WaitAsync(patience, time, stopping).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        stopping.ThrowIfCancellationRequested();
        return running.IsCompleted ? await running : null;
    }

    private async Task<T?> MeasureAsync<T>(Uri node, Func<CancellationToken, Task<T?>> call, CancellationToken stopping)
        where T : class
    {
        using TimeLimit limit = new(Longest, time, stopping);
        long began = time.GetTimestamp();
        try
        {
            if (await call(limit.Token) is not { } answer)
                return null;
            if (_slow.Count > MaxAddresses)
                _slow.Clear();
            if (time.GetElapsedTime(began) is var took && took > Negligible)
                _slow[node] = took;
            else
                _slow.TryRemove(node, out _);
            return answer;
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException or TableClosedException)
        {
            return null;
        }
    }
}
