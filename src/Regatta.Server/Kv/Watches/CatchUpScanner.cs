using System.Diagnostics.CodeAnalysis;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Reads a table's changelog once for all watches that lag, and tells each which revisions change its keys. A watch then reads only those.
/// So n watches of quiet keys cost about as much as one. Runs only while a watch waits for it. Thread-safe.
/// </summary>
/// <remarks>
/// Scans start alternately at the lowest position and at that of the watch that has waited longest. The first kind picks up every other
/// watch on its way, and so bounds the total work by twice the length of the changelog. The second kind lets no watch starve. See
/// docs/design/replication.md#watches-that-resume.
/// </remarks>
internal sealed class CatchUpScanner(TableWatches table, CatchUpOptions options, TimeProvider time, CancellationToken stopping)
{
    private readonly Lock _gate = new();
    private List<Watch> _waiting = [];
    private Task _loop = Task.CompletedTask;
    private bool _isRunning;

    /// <summary>Completes when no watch waits. After <c>stopping</c> is cancelled, that is soon.</summary>
    public Task Completion
    {
        get
        {
            lock (_gate)
                return _loop;
        }
    }

    /// <summary>The scanner owns the watch's position until it calls <see cref="Watch.EndScan"/>, or the watch has caught up.</summary>
    public void Add(Watch watch)
    {
        TaskCompletionSource startSignal;
        lock (_gate)
        {
            _waiting.Add(watch);
            if (_isRunning)
                return;
            _isRunning = true;
            startSignal = new TaskCompletionSource();
            _loop = RunAsync(startSignal.Task);
        }

        // Outside the lock, because this runs the loop on this thread until its first wait.
        startSignal.SetResult();
    }

    private async Task RunAsync(Task startSignal)
    {
        await startSignal.ConfigureAwait(false);
        for (bool startsAtLowest = true; TakeWaiting() is { Count: > 0 } watches; startsAtLowest = !startsAtLowest)
        {
            long start = startsAtLowest ? watches.Min(static watch => watch.NextRevision) : watches[0].NextRevision;
            ChangelogScan scan = new(table, watches, start, options);
            await ScanAsync(scan).ConfigureAwait(false);
            lock (_gate)
            {
                _waiting.InsertRange(0, scan.Unserved);
                _waiting.AddRange(scan.Advanced);
            }

            if (scan.HasReachedEnd && scan.Advanced.Count == 0)
                await Task.Delay(options.Linger, time, stopping).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    /// <summary>Returns the open watches that wait, oldest first. If there are none, the loop must end.</summary>
    private List<Watch> TakeWaiting()
    {
        lock (_gate)
        {
            List<Watch> watches = _waiting;
            _waiting = [];
            watches.RemoveAll(static watch => watch.IsClosed);
            _isRunning = watches.Count > 0;
            return watches;
        }
    }

    [SuppressMessage("Design", "CA1031", Justification = "Each watch then reads on its own, and reports the error to its client.")]
    private async Task ScanAsync(ChangelogScan scan)
    {
        try
        {
            do
            {
                stopping.ThrowIfCancellationRequested();
                await options.WaitForTurn(stopping).ConfigureAwait(false);
            }
            while (scan.ReadPage());
        }
        catch (Exception)
        {
            scan.Abort();
        }
    }
}
