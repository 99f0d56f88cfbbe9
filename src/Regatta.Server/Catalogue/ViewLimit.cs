namespace Regatta.Server.Catalogue;

/// <summary>
/// Limits how many table views (consistent read snapshots) can be open at once for one kind of API call. Also lets callers wait until all
/// of those views are closed. Thread-safe.
/// </summary>
/// <param name="most">The maximum number of open views.</param>
/// <param name="calls">The name of the API call, for error messages.</param>
internal sealed class ViewLimit(int most, string calls)
{
    private readonly Lock _gate = new();
    private TaskCompletionSource _idle = Completed();
    private int _taken;

    private SemaphoreSlim Free { get; } = new(most);

    /// <summary>The number of calls that currently have a table view open.</summary>
    public int Taken => Volatile.Read(ref _taken);

    /// <summary>Completes when no view is open.</summary>
    public Task IdleAsync(CancellationToken cancellationToken)
    {
        lock (_gate)
            return _idle.Task.WaitAsync(cancellationToken);
    }

    /// <summary>Reserves a slot for one open view. Dispose the result when the view is closed.</summary>
    /// <exception cref="ServerException">The limit is reached.</exception>
    public IDisposable Take() => Free.Wait(0) ? Enter() : throw Full();

    /// <summary>Like <see cref="Take"/>, but first waits for a free slot until the token is cancelled.</summary>
    public async ValueTask<IDisposable> TakeAsync(CancellationToken cancellationToken)
    {
        try
        {
            await Free.WaitAsync(cancellationToken);
            return Enter();
        }
        catch (OperationCanceledException)
        {
            return Take();
        }
    }

    private ServerException Full() =>
        new(ErrorKind.ResourceExhausted, $"too many {calls} calls are running on this node (the limit is {most}); try again later");

    private Slot Enter()
    {
        lock (_gate)
        {
            if (_taken++ == 0)
                _idle = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
            return new Slot(this);
        }
    }

    private static TaskCompletionSource Completed()
    {
        TaskCompletionSource completed = new();
        completed.SetResult();
        return completed;
    }

    private void Leave()
    {
        lock (_gate)
        {
            Free.Release();
            if (--_taken == 0)
                _idle.SetResult();
        }
    }

    /// <summary>A reservation for one open view. Dispose it to release the reservation.</summary>
    private sealed class Slot(ViewLimit slots) : IDisposable
    {
        private ViewLimit? _slots = slots;

        public void Dispose() => Interlocked.Exchange(ref _slots, null)?.Leave();
    }
}
