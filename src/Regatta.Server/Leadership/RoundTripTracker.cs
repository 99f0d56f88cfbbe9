using System.Collections.Concurrent;
using Regatta.Core;
using Regatta.Replication.Pull;

namespace Regatta.Server.Leadership;

/// <summary>
/// Measures the response times of remote nodes, to distinguish slow links from dead ones. A caller waits only briefly, but its call
/// continues in the background. A late answer is still processed, and lengthens the next wait for that node. Thread-safe.
/// </summary>
internal sealed class RoundTripTracker(TimeProvider time)
{
    /// <summary>The number of addresses above which a node forgets what it has measured.</summary>
    public const int MaxTrackedAddresses = 5_000;

    /// <summary>
    /// The time after which a call is cancelled, even in the background. It leaves room for the first call on a connection, which needs
    /// four round trips of up to two seconds each.
    /// </summary>
    public static readonly TimeSpan MaxTimeout = TimeSpan.FromSeconds(12);

    private static readonly TimeSpan SlowThreshold = TimeSpan.FromMilliseconds(250);

    private static readonly TimeSpan DistantThreshold = TimeSpan.FromMilliseconds(500);

    private readonly ConcurrentDictionary<Uri, (TimeSpan Latency, int DistantAnswers)> _slowNodes = new();

    /// <summary>How many of a node's latest answers in a row took more than half a second.</summary>
    public int CountDistantAnswers(Uri node) => _slowNodes.GetValueOrDefault(node).DistantAnswers;

    /// <summary>How long to wait for a node, given how long its last answer took.</summary>
    /// <param name="minTimeout">The minimum wait, which is used for a node that answers quickly or has never answered.</param>
    /// <param name="trips">How many round trips the call may need.</param>
    public TimeSpan GetTimeout(Uri node, TimeSpan minTimeout, int trips = 2) =>
        TimeSpan.FromTicks(Math.Min((minTimeout + (trips * _slowNodes.GetValueOrDefault(node).Latency)).Ticks, MaxTimeout.Ticks));

    /// <summary>Makes a call, and waits for it for at most <paramref name="timeout"/>.</summary>
    /// <param name="call">
    /// Makes the call and processes its answer. If there is no answer, it returns null or throws as <see cref="IRemoteSiteClient"/> does.
    /// </param>
    /// <returns>The answer, or null if none arrived in time.</returns>
    public async Task<T?> CallAsync<T>(Uri node, TimeSpan timeout, Func<CancellationToken, Task<T?>> call, CancellationToken stopping)
        where T : class
    {
        Task<T?> callTask = MeasureAsync(node, call, stopping);
        await ((Task)callTask).WaitAsync(timeout, time, stopping).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        stopping.ThrowIfCancellationRequested();
        if (!callTask.IsCompleted)
            return null;
        return await callTask;
    }

    private async Task<T?> MeasureAsync<T>(Uri node, Func<CancellationToken, Task<T?>> call, CancellationToken stopping)
        where T : class
    {
        using TimeLimit limit = new(MaxTimeout, time, stopping);
        long startedAt = time.GetTimestamp();
        try
        {
            T? response = await call(limit.Token);
            if (response is not null)
                Record(node, time.GetElapsedTime(startedAt));
            return response;
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException or TableClosedException)
        {
            return null;
        }
    }

    private void Record(Uri node, TimeSpan elapsed)
    {
        if (_slowNodes.Count > MaxTrackedAddresses)
            _slowNodes.Clear();
        if (elapsed > SlowThreshold)
            _slowNodes[node] = (elapsed, elapsed > DistantThreshold ? CountDistantAnswers(node) + 1 : 0);
        else
            _slowNodes.TryRemove(node, out _);
    }
}
