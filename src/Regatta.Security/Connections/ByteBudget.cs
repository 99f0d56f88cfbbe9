namespace Regatta.Security.Connections;

/// <summary>
/// An asynchronous semaphore that counts bytes, to limit memory use. Requests are granted in order; one that is larger than the whole limit
/// is granted when nothing else is in use. Thread-safe.
/// </summary>
internal sealed class ByteBudget(long maxBytes)
{
    private readonly Lock _gate = new();
    private readonly LinkedList<Waiter> _waiters = new();
    private long _reservedBytes;
    private int _waiterCount;

    public long ReservedBytes => Volatile.Read(ref _reservedBytes);

    public bool HasWaiters => Volatile.Read(ref _waiterCount) > 0;

    /// <summary>Returns false if too few are free, or if other callers are already waiting.</summary>
    public bool TryReserve(long bytes)
    {
        lock (_gate)
        {
            if (_waiters.Count > 0 || !Fits(bytes))
                return false;
            _reservedBytes += bytes;
            return true;
        }
    }

    /// <summary>Reserves immediately, even beyond the limit, for callers that cannot wait.</summary>
    public void ForceReserve(long bytes)
    {
        lock (_gate)
            _reservedBytes += bytes;
    }

    /// <summary>The caller must return the bytes with <see cref="Release"/>.</summary>
    public ValueTask ReserveAsync(long bytes, CancellationToken cancellationToken)
    {
        Waiter waiter;
        lock (_gate)
        {
            if (TryReserve(bytes))
                return default;
            waiter = new Waiter(bytes);
            _waiters.AddLast(waiter);
            _waiterCount = _waiters.Count;
        }

        return new ValueTask(WaitAsync(waiter, cancellationToken));
    }

    public void Release(long bytes)
    {
        lock (_gate)
        {
            _reservedBytes -= bytes;
            GrantWaiters();
        }
    }

    private async Task WaitAsync(Waiter waiter, CancellationToken cancellationToken)
    {
        using CancellationTokenRegistration registration = cancellationToken.UnsafeRegister(_ => Cancel(waiter, cancellationToken), null);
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
            _waiterCount = _waiters.Count;
            GrantWaiters();
        }

        waiter.Completion.TrySetCanceled(cancellationToken);
    }

    private void GrantWaiters()
    {
        while (_waiters.First is { } first && Fits(first.Value.Bytes))
        {
            _reservedBytes += first.Value.Bytes;
            _waiters.RemoveFirst();
            _waiterCount = _waiters.Count;
            first.Value.Completion.TrySetResult();
        }
    }

    private bool Fits(long bytes) => _reservedBytes == 0 || _reservedBytes + bytes <= maxBytes;

    private sealed class Waiter(long bytes)
    {
        public long Bytes { get; } = bytes;

        public TaskCompletionSource Completion { get; } = new(TaskCreationOptions.RunContinuationsAsynchronously);
    }
}
