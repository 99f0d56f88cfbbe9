namespace Regatta.RaftLog.Engines;

/// <summary>
/// Thread-safe, but only the code that applies entries may call <c>Advance</c>. The number of waiters is bounded by the node's limit on
/// concurrent requests.
/// </summary>
internal sealed class AppliedProgress
{
    private static readonly Comparer<Waiter> ByTarget = Comparer<Waiter>.Create(
        static (left, right) => (left.Target, left.Sequence).CompareTo((right.Target, right.Sequence)));

    private readonly Lock _gate = new();
    private readonly SortedSet<Waiter> _indexWaiters = new(ByTarget);
    private readonly SortedSet<Waiter> _revisionWaiters = new(ByTarget);
    private readonly List<TaskCompletionSource> _dueWaiters = [];
    private long _lastSequence;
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
            waiters.AddRange(_indexWaiters);
            waiters.AddRange(_revisionWaiters);
            _indexWaiters.Clear();
            _revisionWaiters.Clear();
        }

        foreach (TaskCompletionSource waiter in waiters)
            waiter.TrySetException(failure);
    }

    private async Task WaitAsync(SortedSet<Waiter> queue, long target, bool byIndex, CancellationToken cancellationToken)
    {
        cancellationToken.ThrowIfCancellationRequested();
        Waiter waiter = new(target, Interlocked.Increment(ref _lastSequence));
        lock (_gate)
        {
            if ((byIndex ? _index : _revision) >= target)
                return;
            if (_failure is not null)
                throw _failure;
            queue.Add(waiter);
        }

        await using CancellationTokenRegistration registration = cancellationToken.UnsafeRegister(
            _ => Cancel(queue, waiter, cancellationToken), null);
        await waiter.Task.ConfigureAwait(false);
    }

    private void Cancel(SortedSet<Waiter> queue, Waiter waiter, CancellationToken cancellationToken)
    {
        lock (_gate)
            queue.Remove(waiter);
        waiter.TrySetCanceled(cancellationToken);
    }

    private void TakeDue(SortedSet<Waiter> queue, long current)
    {
        while (queue.Min is { } waiter && waiter.Target <= current)
        {
            queue.Remove(waiter);
            _dueWaiters.Add(waiter);
        }
    }

    /// <param name="sequence">Tells the waiters for one target apart.</param>
    private sealed class Waiter(long target, long sequence) : TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
    {
        public long Target => target;

        public long Sequence => sequence;
    }
}
