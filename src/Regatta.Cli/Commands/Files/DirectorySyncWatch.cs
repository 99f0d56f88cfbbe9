using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Security.Connections;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// Notifies <c>regatta sync</c> of the next change. The watch stays open while the files are written and the hook runs, because a staged
/// release treats a closed watch as a sign that the application has crashed. Not thread-safe.
/// </summary>
internal sealed class DirectorySyncWatch(
    RegattaClient client, SyncReleaseAcknowledger acknowledger, StaleWatchWarning staleWarning, TimeProvider clock)
    : IAsyncDisposable
{
    /// <summary>
    /// The watch is closed if it receives nothing for this long, which means three missed progress notifications. A watch reconnects
    /// silently, so it hides connection errors. Closing it makes <c>sync</c> read the keys again, and that read reports the error.
    /// </summary>
    private static readonly TimeSpan IdleTimeout = TimeSpan.FromSeconds(30);

    // Changes with shorter gaps form a burst. If the burst does not end, the files are still updated after MaxBurstDelay.
    private static readonly TimeSpan QuietPeriod = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan MaxBurstDelay = TimeSpan.FromSeconds(5);

    private static readonly TimeSpan InitialBackoff = TimeSpan.FromMilliseconds(100);
    private static readonly TimeSpan MaxBackoff = TimeSpan.FromSeconds(5);

    private (CancellationTokenSource Stop, Task Running, Task Changed)? _activeWatch;
    private long _lastChangeAt;

    /// <summary>Completes when it is time to read the keys again: after a change, or when the watch ends.</summary>
    public Task Changed => _activeWatch?.Changed ?? Task.CompletedTask;

    public bool IsStarted => _activeWatch is not null;

    /// <summary>Replaces any earlier watch. Call it just after reading the keys.</summary>
    public async Task RestartAsync(CreateWatch request, CancellationToken token)
    {
        await StopAsync();
        CancellationTokenSource stop = CancellationTokenSource.CreateLinkedTokenSource(token);
        TaskCompletionSource firstChange = new(TaskCreationOptions.RunContinuationsAsynchronously);
        Task watchTask = RunAsync(request, firstChange, stop.Token);
        Task running = StayConnectedAfterAsync(watchTask, request, stop.Token);
        _activeWatch = (stop, running, WaitForChangesAsync(firstChange.Task, watchTask, stop.Token));
    }

    public async Task StopAsync()
    {
        if (_activeWatch is not var (stop, running, changed))
            return;
        _activeWatch = null;
        await stop.CancelAsync();
        await Task.WhenAll(running, changed).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        stop.Dispose();
    }

    public ValueTask DisposeAsync() => new(StopAsync());

    /// <summary>A change after a quiet period is not delayed. Those that follow it closely are merged.</summary>
    private async Task WaitForChangesAsync(Task firstChange, Task watchTask, CancellationToken token)
    {
        long startedAt = clock.GetTimestamp();
        await await Task.WhenAny(firstChange, watchTask);
        if (!firstChange.IsCompleted || clock.GetElapsedTime(startedAt) > QuietPeriod)
            return;
        while (true)
        {
            TimeSpan untilQuiet = QuietPeriod - clock.GetElapsedTime(Volatile.Read(ref _lastChangeAt));
            TimeSpan untilLimit = MaxBurstDelay - clock.GetElapsedTime(startedAt);
            TimeSpan delay = untilQuiet < untilLimit ? untilQuiet : untilLimit;
            if (delay.TotalMilliseconds < 1)
                return;
            await Task.Delay(delay, clock, token);
        }
    }

    /// <summary>
    /// Keeps a watch open after the first one has ended, as by a forced promotion, because a hook can delay the next read for long. The
    /// calls use no session, so that the next read still finds out if the table was replaced.
    /// </summary>
    private async Task StayConnectedAfterAsync(Task watchTask, CreateWatch request, CancellationToken token)
    {
        await watchTask.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        Backoff backoff = new(InitialBackoff, MaxBackoff, Random.Shared);
        RangeRequest read = new() { Table = request.Table, Key = request.Key, RangeEnd = request.RangeEnd, Limit = 1, KeysOnly = true };
        while (true)
        {
            await Task.Delay(backoff.Next(), clock, token);
            try
            {
                ResponseHeader position = (await client.Kv.RangeInSessionAsync(read, session: null, token)).Header;
                CreateWatch fromNow = new(request) { StartRevision = position.Revision + 1, Epoch = position.Epoch };
                await client.Kv.WatchWithoutSessionAsync(fromNow, token).LastOrDefaultAsync(token);
            }
            catch (RegattaException)
            {
                // The next read of the keys reports the error.
            }
        }
    }

    private async Task RunAsync(CreateWatch request, TaskCompletionSource firstChange, CancellationToken token)
    {
        using CancellationTokenSource idleTimeout = new(IdleTimeout, clock);
        using CancellationTokenSource linkedCts = CancellationTokenSource.CreateLinkedTokenSource(token, idleTimeout.Token);
        try
        {
            await foreach (WatchResponse message in client.Kv.WatchAsync(request, linkedCts.Token))
            {
                idleTimeout.CancelAfter(IdleTimeout);
                staleWarning.WarnIfStale(message);
                if (message.Events.Count > 0)
                {
                    Volatile.Write(ref _lastChangeAt, clock.GetTimestamp());
                    firstChange.TrySetResult();
                }
                else
                {
                    await acknowledger.ResendAsync(linkedCts.Token);
                }
            }
        }
        catch (OperationCanceledException) when (!token.IsCancellationRequested)
        {
            // The watch has timed out.
        }
    }
}
