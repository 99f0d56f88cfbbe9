using System.Collections.Concurrent;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// Limits the rate at which new follower streams start, admitting them in order of arrival. Each new stream holds one of a fixed number of
/// slots for a second, or longer while this node is still sending its backlog. Thread-safe.
/// </summary>
/// <remarks>See docs/design/decisions/0053.</remarks>
internal sealed class StreamAdmission(TimeProvider time) : IDisposable
{
    private const int Places = 50;

    // Only a limited number of streams can be starting at once. A stream stops counting after at most this many intervals, so that a slow
    // link cannot keep other sites waiting.
    private const int MostIntervals = 5;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);

    private readonly SemaphoreSlim _places = new(Places);

    /// <summary>
    /// One semaphore per site identity, which limits that site to half of the slots for starting a stream. An attacker with one site's key
    /// can therefore neither take all slots nor flood the queue for them.
    /// </summary>
    private readonly ConcurrentDictionary<string, SemaphoreSlim> _shares = new();

    /// <summary>
    /// Waits for a free slot and lets a new follower stream start. Holds the slot for one second, or for up to five while the stream has a
    /// backlog, and then completes.
    /// </summary>
    /// <param name="identity">The identity of the calling follower site. Null if sites have no identities.</param>
    /// <param name="admit">Called when the stream may start.</param>
    public async Task RunAsync(string? identity, Action admit, Func<bool> hasBacklog, CancellationToken ending)
    {
        await (identity is null ? QueueAsync() : WithAsync(_shares.GetOrAdd(identity, static _ => new(Places / 2)), QueueAsync, ending));

        Task QueueAsync() => WithAsync(_places, OccupyAsync, ending);

        async Task OccupyAsync()
        {
            admit();
            for (int intervals = 0; intervals == 0 || (intervals < MostIntervals && hasBacklog()); intervals++)
                await Task.Delay(Interval, time, ending);
        }
    }

    public void Dispose() => _places.Dispose();

    private static async Task WithAsync(SemaphoreSlim places, Func<Task> work, CancellationToken ending)
    {
        await places.WaitAsync(ending);
        try
        {
            await work();
        }
        finally
        {
            places.Release();
        }
    }
}
