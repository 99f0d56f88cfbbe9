using System.Collections.Concurrent;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Limits the rate at which new follower streams start, admitting them in order of arrival. Each new stream holds one of a fixed number of
/// slots for a second, or longer while this node is still sending its backlog. Thread-safe.
/// </summary>
/// <remarks>See docs/design/replication.md#one-stream-per-node.</remarks>
internal sealed class StreamStartLimiter(TimeProvider time) : IDisposable
{
    private const int MaxStartingStreams = 50;

    // Only a limited number of streams can be starting at once. A stream stops counting after at most this many intervals, so that a slow
    // link cannot keep other sites waiting.
    private const int MaxSlotHoldIntervals = 5;

    private static readonly TimeSpan SlotHoldInterval = TimeSpan.FromSeconds(1);

    private readonly SemaphoreSlim _slots = new(MaxStartingStreams);

    /// <summary>
    /// One semaphore per site identity, which limits that site to half of the slots for starting a stream. An attacker with one site's key
    /// can therefore neither take all slots nor flood the queue for them.
    /// </summary>
    private readonly ConcurrentDictionary<string, SemaphoreSlim> _slotsBySite = new();

    /// <summary>
    /// Waits for a free slot and lets a new follower stream start. Holds the slot for one second, or for up to five while the stream has a
    /// backlog, and then completes.
    /// </summary>
    /// <param name="identity">The identity of the calling follower site. Null if sites have no identities.</param>
    /// <param name="admit">Called when the stream may start.</param>
    public async Task RunAsync(string? identity, Action admit, Func<bool> hasBacklog, CancellationToken cancellationToken)
    {
        if (identity is null)
            await QueueAsync();
        else
            await WithSlotAsync(_slotsBySite.GetOrAdd(identity, static _ => new(MaxStartingStreams / 2)), QueueAsync, cancellationToken);

        Task QueueAsync() => WithSlotAsync(_slots, HoldSlotAsync, cancellationToken);

        async Task HoldSlotAsync()
        {
            admit();
            for (int intervals = 0; intervals == 0 || (intervals < MaxSlotHoldIntervals && hasBacklog()); intervals++)
                await Task.Delay(SlotHoldInterval, time, cancellationToken);
        }
    }

    public void Dispose() => _slots.Dispose();

    private static async Task WithSlotAsync(SemaphoreSlim slots, Func<Task> work, CancellationToken cancellationToken)
    {
        await slots.WaitAsync(cancellationToken);
        try
        {
            await work();
        }
        finally
        {
            slots.Release();
        }
    }
}
