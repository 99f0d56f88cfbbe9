namespace Regatta.RaftLog.Engines;

/// <summary>
/// Thread-safe, but only the code that applies entries may call <c>Advance</c>. The number of waiters is bounded by the node's limit on
/// concurrent requests.
/// </summary>
internal sealed class AppliedProgress
{
    private readonly Lock _gate = new();
    private readonly PriorityQueue<TaskCompletionSource, long> _indexWaiters = new();
    private readonly PriorityQueue<TaskCompletionSource, long> _revisionWaiters = new();
    private readonly List<TaskCompletionSource> _dueWaiters = [];
    private long _index;
    private long _revision;
    private Exception? _failure;

    public AppliedProgress(long index, long revision) => (_index, _revision) = (index, revision);

    /// <summary>The index of the last entry that has been applied and is visible to readers.</summary>
    public long Index => Volatile.Read(ref _index);

    public ValueTask WaitForIndexAsync(long index, CancellationToken cancellationToken) =>
        Index >= index ? default : new ValueTask(WaitAsync(_indexWaiters, index, byIndex: true, cancellationToken));

    public ValueTask WaitForNextAsync(CancellationToken cancellationToken) => WaitForIndexAsync(Index + 1, cancellationToken);

    public ValueTask WaitForRevisionAsync(long revision, CancellationToken cancellationToken) =>
        Volatile.Read(ref _revision) >= revision
            ? default
            : new ValueTask(WaitAsync(_revisionWaiters, revision, byIndex: false, cancellationToken));

    public void Advance(long index, long revision)
    {
        lock (_gate)
        {
            Volatile.Write(ref _revision, revision);
            Volatile.Write(ref _index, index);
            TakeDue(_indexWaiters, index);
            TakeDue(_revisionWaiters, revision);
        }

        // _dueWaiters needs no lock, because only this method uses it and calls never overlap.
        foreach (TaskCompletionSource waiter in _dueWaiters)
            waiter.TrySetResult();
        _dueWaiters.Clear();
    }

    /// <summary>
    /// Fails all current and future waiters with <paramref name="failure"/>. Call this when no more entries will be applied.
    /// </summary>
    public void Fail(Exception failure)
    {
        List<TaskCompletionSource> waiters = [];
        lock (_gate)
        {
            if (_failure is not null)
                return;
            _failure = failure;
            waiters.AddRange(_indexWaiters.UnorderedItems.Select(item => item.Element));
            waiters.AddRange(_revisionWaiters.UnorderedItems.Select(item => item.Element));
            _indexWaiters.Clear();
            _revisionWaiters.Clear();
        }

        foreach (TaskCompletionSource waiter in waiters)
            waiter.TrySetException(failure);
    }

    private async Task WaitAsync(
        PriorityQueue<TaskCompletionSource, long> queue, long target, bool byIndex, CancellationToken cancellationToken)
    {
        cancellationToken.ThrowIfCancellationRequested();
        TaskCompletionSource waiter = new(TaskCreationOptions.RunContinuationsAsynchronously);
        lock (_gate)
        {
            if ((byIndex ? _index : _revision) >= target)
                return;
            if (_failure is not null)
                throw _failure;
            queue.Enqueue(waiter, target);
        }

        await using CancellationTokenRegistration registration = cancellationToken.UnsafeRegister(
            _ => Cancel(queue, waiter, cancellationToken), null);
        await waiter.Task.ConfigureAwait(false);
    }

    private void Cancel(PriorityQueue<TaskCompletionSource, long> queue, TaskCompletionSource waiter, CancellationToken cancellationToken)
    {
        lock (_gate)
            queue.Remove(waiter, out _, out _);
        waiter.TrySetCanceled(cancellationToken);
    }

    private void TakeDue(PriorityQueue<TaskCompletionSource, long> queue, long current)
    {
        while (queue.TryPeek(out TaskCompletionSource? waiter, out long target) && target <= current)
        {
            queue.Dequeue();
            _dueWaiters.Add(waiter);
        }
    }
}
