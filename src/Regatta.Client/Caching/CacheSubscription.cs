namespace Regatta.Client.Caching;

/// <summary>
/// The updates that one subscriber has yet to read. When the queue is full, a new update is merged into the last one, so a slow subscriber
/// delays nobody, and its queue does not grow. Thread-safe.
/// </summary>
internal sealed class CacheSubscription<T>
{
    private const int MaxQueuedUpdates = 256;

    private readonly Lock _gate = new();
    private readonly AsyncSignal _changed = new();
    private readonly Queue<MergedChanges<T>> _queue = new();
    private MergedChanges<T>? _last;
    private bool _isCompleted;

    public void Add(CacheSnapshot<T> before, CacheSnapshot<T> after, IEnumerable<string> changedKeys)
    {
        lock (_gate)
        {
            if (_queue.Count < MaxQueuedUpdates)
            {
                _last = new MergedChanges<T>(before);
                _queue.Enqueue(_last);
            }

            _last!.Add(after, changedKeys);
        }

        _changed.Set();
    }

    /// <summary>Ends the subscription after the queued updates.</summary>
    public void Complete()
    {
        lock (_gate)
            _isCompleted = true;
        _changed.Set();
    }

    /// <returns>Null if the subscription has ended.</returns>
    public async Task<CacheUpdate<T>?> ReadAsync(CancellationToken token)
    {
        while (true)
        {
            token.ThrowIfCancellationRequested();
            lock (_gate)
            {
                if (_queue.TryDequeue(out MergedChanges<T>? next))
                    return new CacheUpdate<T>(next.After, next.Keys);
                if (_isCompleted)
                    return null;
            }

            await _changed.WaitAsync(token).ConfigureAwait(false);
        }
    }
}

/// <summary>
/// The keys that a series of revisions has changed. Keys that came and went within the series are left out, so there are never more than
/// the first and the last snapshot have together. Not thread-safe.
/// </summary>
/// <param name="before">The snapshot before the series.</param>
internal sealed class MergedChanges<T>(CacheSnapshot<T> before)
{
    /// <summary>The snapshot after the series.</summary>
    public CacheSnapshot<T> After { get; private set; } = before;

    public HashSet<string> Keys { get; } = [];

    public CacheSnapshot<T> Before { get; } = before;

    public void Add(CacheSnapshot<T> after, IEnumerable<string> changedKeys)
    {
        After = after;
        foreach (string key in changedKeys)
        {
            if (after.Items.ContainsKey(key) || Before.Items.ContainsKey(key))
                Keys.Add(key);
            else
                Keys.Remove(key);
        }
    }
}
