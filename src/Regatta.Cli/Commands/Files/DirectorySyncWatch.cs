using Regatta.Client;
using Regatta.Protocol.V1;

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

    private (CancellationTokenSource Stop, Task Running, Task Changed)? _activeWatch;

    /// <summary>The caller must stop any earlier watch first.</summary>
    /// <returns>A task that completes at the first change, or when the watch ends.</returns>
    public Task StartAsync(CreateWatch request, CancellationToken token)
    {
        CancellationTokenSource stop = CancellationTokenSource.CreateLinkedTokenSource(token);
        TaskCompletionSource firstChange = new(TaskCreationOptions.RunContinuationsAsynchronously);
        Task watchTask = RunAsync(request, firstChange, stop.Token);
        _activeWatch = (stop, watchTask, Task.WhenAny(firstChange.Task, watchTask).Unwrap());
        return _activeWatch.Value.Changed;
    }

    public async Task StopAsync()
    {
        if (_activeWatch is not var (stop, watchTask, changed))
            return;
        _activeWatch = null;
        await stop.CancelAsync();
        await Task.WhenAll(watchTask, changed).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        stop.Dispose();
    }

    public ValueTask DisposeAsync() => new(StopAsync());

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
                    firstChange.TrySetResult();
                else
                    await acknowledger.ResendAsync(linkedCts.Token);
            }
        }
        catch (OperationCanceledException) when (!token.IsCancellationRequested)
        {
            // The watch has timed out.
        }
    }
}
