namespace Regatta.Server.Catalogue;

/// <summary>
/// Limits how many calls of one kind hold a view (a consistent read snapshot of a table) open, and signals when none does. Thread-safe.
/// </summary>
/// <param name="most">Maximum number of open views.</param>
/// <param name="calls">The name of this kind of call, for error messages.</param>
internal sealed class ViewLimit(int most, string calls)
{
    private readonly Lock _gate = new();
    private TaskCompletionSource _idle = Completed();
    private int _taken;

    /// <summary>Calls that hold a view now.</summary>
    public int Taken => Volatile.Read(ref _taken);

    /// <summary>Completes when no view is open.</summary>
    public Task IdleAsync(CancellationToken cancellationToken)
    {
        lock (_gate)
            return _idle.Task.WaitAsync(cancellationToken);
    }

    /// <summary>Reserves a slot for one open view. Dispose the result when the view is closed.</summary>
    /// <exception cref="ServerException">The limit is reached.</exception>
    public IDisposable Take()
    {
        lock (_gate)
        {
            if (_taken < most)
            {
                if (_taken++ == 0)
                    _idle = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
                return new Slot(this);
            }
        }
        throw new ServerException(
            ErrorKind.ResourceExhausted, $"{most} {calls} calls are running on this node, which is the limit; try again later");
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
            if (--_taken == 0)
                _idle.SetResult();
        }
    }

    /// <summary>One call's share of the limit; disposing it releases the share.</summary>
    private sealed class Slot(ViewLimit slots) : IDisposable
    {
        private ViewLimit? _slots = slots;

        public void Dispose() => Interlocked.Exchange(ref _slots, null)?.Leave();
    }
}
