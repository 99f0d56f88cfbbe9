using System.Collections.Concurrent;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// Admits the new streams of follower nodes in the order of their arrival, at a rate that this node can carry. A stream has one of a few
/// places for a second, and longer while it waits for this node to send its backlog. Thread-safe.
/// </summary>
/// <remarks>See docs/design/decisions/0053.</remarks>
internal sealed class StreamAdmission(TimeProvider time) : IDisposable
{
    private const int Places = 50;

    // A slow link must not keep other sites out.
    private const int MostIntervals = 5;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);

    private readonly SemaphoreSlim _places = new(Places);

    /// <summary>Limits the slots of each identity, so that a stolen key can neither take all of them nor fill the queue.</summary>
    private readonly ConcurrentDictionary<string, SemaphoreSlim> _shares = new();

    /// <summary>Waits for a place, and completes when it is free again.</summary>
    /// <param name="identity">Of a site that may follow; null: sites have none.</param>
    /// <param name="admit">Called when the stream has its place.</param>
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
