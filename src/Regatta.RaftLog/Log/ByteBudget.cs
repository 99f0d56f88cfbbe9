namespace Regatta.RaftLog.Log;

/// <summary>
/// An asynchronous semaphore that counts bytes, to limit memory use. Requests are granted in order; one that is larger than the whole limit
/// is granted when nothing else is in use. Thread-safe.
/// </summary>
public sealed class ByteBudget(long limit)
{
    private readonly Lock _gate = new();
    private readonly LinkedList<Waiter> _waiters = new();
    private long _taken;
    private int _waiting;

    public long Taken => Volatile.Read(ref _taken);

    /// <summary>Whether any caller is waiting for bytes to become available.</summary>
    public bool IsWaitedFor => Volatile.Read(ref _waiting) > 0;

    /// <summary>
    /// Tries to reserve the given number of bytes without waiting. Returns false if too few are free, or if other callers are already
    /// waiting.
    /// </summary>
    public bool TryTake(long bytes)
    {
        lock (_gate)
        {
            if (_waiters.Count > 0 || !Fits(bytes))
                return false;
            _taken += bytes;
            return true;
        }
    }

    /// <summary>
    /// Reserves the given number of bytes immediately, even if that exceeds the limit. Intended for callers that cannot wait.
    /// </summary>
    public void Take(long bytes)
    {
        lock (_gate)
            _taken += bytes;
    }

    /// <summary>
    /// Reserves the given number of bytes, and waits if too few are free. The caller must return them with <see cref="Release"/>.
    /// </summary>
    public ValueTask TakeAsync(long bytes, CancellationToken cancellationToken)
    {
        Waiter waiter;
        lock (_gate)
        {
            if (TryTake(bytes))
                return default;
            waiter = new Waiter(bytes);
            _waiters.AddLast(waiter);
            _waiting = _waiters.Count;
        }

        return new ValueTask(AwaitAsync(waiter, cancellationToken));
    }

    public void Release(long bytes)
    {
        lock (_gate)
        {
            _taken -= bytes;
            Grant();
        }
    }

    private async Task AwaitAsync(Waiter waiter, CancellationToken cancellationToken)
    {
        await using CancellationTokenRegistration registration = cancellationToken.UnsafeRegister(
            _ => Cancel(waiter, cancellationToken), null);
        await waiter.Completion.Task.ConfigureAwait(false);
    }

    private void Cancel(Waiter waiter, CancellationToken cancellationToken)
    {
        lock (_gate)
        {
            // If the waiter is no longer queued, it has already been granted its bytes. Ignore the cancellation: the caller will release
            // them.
            if (!_waiters.Remove(waiter))
                return;
            _waiting = _waiters.Count;
            Grant();
        }

        waiter.Completion.TrySetCanceled(cancellationToken);
    }

    private void Grant()
    {
        while (_waiters.First is { } first && Fits(first.Value.Bytes))
        {
            _taken += first.Value.Bytes;
            _waiters.RemoveFirst();
            _waiting = _waiters.Count;
            first.Value.Completion.TrySetResult();
        }
    }

    private bool Fits(long bytes) => _taken == 0 || _taken + bytes <= limit;

    /// <summary>A queued request for bytes.</summary>
    private sealed class Waiter(long bytes)
    {
        public long Bytes { get; } = bytes;

        public TaskCompletionSource Completion { get; } = new(TaskCreationOptions.RunContinuationsAsynchronously);
    }
}
