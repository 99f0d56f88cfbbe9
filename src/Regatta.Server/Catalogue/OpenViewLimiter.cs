namespace Regatta.Server.Catalogue;

/// <summary>Limits how many table views can be open at once for one kind of API call. Thread-safe.</summary>
internal sealed class OpenViewLimiter(int maxViews, string callName)
{
    private readonly Lock _gate = new();
    private TaskCompletionSource _allViewsClosed = CreateCompletedSource();
    private int _openCount;

    private SemaphoreSlim FreeSlots { get; } = new(maxViews);

    public int OpenCount => Volatile.Read(ref _openCount);

    public bool IsFull => FreeSlots.CurrentCount == 0;

    public Task WaitForIdleAsync(CancellationToken cancellationToken)
    {
        lock (_gate)
            return _allViewsClosed.Task.WaitAsync(cancellationToken);
    }

    /// <summary>Reserves a slot for one open view. Dispose the result when the view is closed.</summary>
    /// <exception cref="ServerException">The limit is reached.</exception>
    public IDisposable Acquire()
    {
        if (!FreeSlots.Wait(0))
            throw LimitReachedError();
        return Enter();
    }

    /// <summary>Like <see cref="Acquire"/>, but waits for a free slot. Callers get their slots in the order of their calls.</summary>
    public async ValueTask<IDisposable> AcquireAsync(CancellationToken cancellationToken)
    {
        await FreeSlots.WaitAsync(cancellationToken);
        return Enter();
    }

    private ServerException LimitReachedError() =>
        new(ErrorKind.ResourceExhausted, $"too many {callName} calls are running on this node (the limit is {maxViews}); try again later");

    private ViewSlot Enter()
    {
        lock (_gate)
        {
            if (_openCount++ == 0)
                _allViewsClosed = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
            return new ViewSlot(this);
        }
    }

    private static TaskCompletionSource CreateCompletedSource()
    {
        TaskCompletionSource completed = new();
        completed.SetResult();
        return completed;
    }

    private void Release()
    {
        lock (_gate)
        {
            FreeSlots.Release();
            if (--_openCount == 0)
                _allViewsClosed.SetResult();
        }
    }

    private sealed class ViewSlot(OpenViewLimiter owner) : IDisposable
    {
        private OpenViewLimiter? _owner = owner;

        public void Dispose() => Interlocked.Exchange(ref _owner, null)?.Release();
    }
}
