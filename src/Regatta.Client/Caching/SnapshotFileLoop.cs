namespace Regatta.Client.Caching;

/// <summary>
/// Keeps a cache's snapshot file current. A write takes time in proportion to the whole snapshot, so it runs in the background, and
/// changes share it. Thread-safe.
/// </summary>
/// <param name="applicationStarted">Nothing is written before it completes.</param>
internal sealed class SnapshotFileLoop<T>(SnapshotFile file, CacheMonitor monitor, Task applicationStarted, TimeProvider time)
{
    // A write starts at most this often, and writes take at most a tenth of the time.
    private const int PausePerWriteTime = 9;
    private static readonly TimeSpan MinPause = TimeSpan.FromSeconds(1);

    // Unchanged content is written again to record that it is still fresh, but this many times less often.
    private const int PausesPerRefresh = 60;

    private readonly Lock _fileGate = new();
    private readonly AsyncSignal _changed = new();
    private volatile Candidate? _latest;

    // The last snapshot that was written, and when. Both change under _fileGate.
    private volatile CacheSnapshot<T>? _written;
    private long _writtenAt;

    private bool HasUnwrittenContent => _latest?.Snapshot.Items != _written?.Items;

    /// <summary>Remembers the snapshot for the next write.</summary>
    /// <param name="sessionToken">The cache's session, which has seen the snapshot's revision.</param>
    /// <param name="staleness">The snapshot's staleness now, or null if unknown.</param>
    public void Offer(CacheSnapshot<T> snapshot, string sessionToken, TimeSpan? staleness)
    {
        _latest = new Candidate(snapshot, sessionToken, time.GetUtcNow() - staleness);
        if (HasUnwrittenContent)
            _changed.Set();
    }

    /// <summary>Runs until cancelled, and throws nothing else.</summary>
    public async Task RunAsync(CancellationToken token)
    {
        await applicationStarted.WaitAsync(token).ConfigureAwait(false);
        TimeSpan pause = MinPause;
        while (true)
        {
            await _changed.WaitAsync(PausesPerRefresh * pause, time, token).ConfigureAwait(false);
            long startedAt = time.GetTimestamp();
            if (!TryWrite(maxAge: PausesPerRefresh * pause / 2))
                _changed.Set();
            TimeSpan proportionalPause = PausePerWriteTime * time.GetElapsedTime(startedAt);
            pause = proportionalPause > MinPause ? proportionalPause : MinPause;
            await Task.Delay(pause, time, token).ConfigureAwait(false);
        }
    }

    /// <summary>Writes the latest snapshot now, unless the file has its content.</summary>
    public void Flush() => TryWrite(maxAge: TimeSpan.MaxValue);

    /// <param name="maxAge">Unchanged content is written again only if the file is older than this.</param>
    private bool TryWrite(TimeSpan maxAge)
    {
        string? error = null;
        try
        {
            WriteIfDue(maxAge);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            error = $"the snapshot file cannot be written: {e.Message}";
        }

        // This calls the application, which may dispose the cache. So it must not hold _fileGate.
        monitor.Record(CacheStep.WriteFile, error);
        return error is null;
    }

    private void WriteIfDue(TimeSpan maxAge)
    {
        lock (_fileGate)
        {
            bool isDue = HasUnwrittenContent || time.GetElapsedTime(_writtenAt) > maxAge;
            if (!isDue || !applicationStarted.IsCompleted || _latest is not { } latest)
                return;
            TableEntry[] entries = [.. latest.Snapshot.Items.Select(static item => item.Value.Entry)];
            file.Write(new SavedSnapshot(latest.Snapshot.Revision, latest.SessionToken, latest.FreshAsOf, entries));
            _written = latest.Snapshot;
            _writtenAt = time.GetTimestamp();
        }
    }

    private sealed record Candidate(CacheSnapshot<T> Snapshot, string SessionToken, DateTimeOffset? FreshAsOf);
}
