namespace Regatta.Client;

/// <summary>
/// Limits the number and bytes of the puts that a <c>PutPipeline</c> has in flight. A put above the byte limit is sent alone. Only one
/// caller at a time may call <c>EnterAsync</c>; any thread may call <c>Leave</c>.
/// </summary>
/// <param name="puts">Maximum number of puts, at least 1.</param>
/// <param name="bytes">Maximum bytes of keys and values.</param>
internal sealed class PutWindow(int puts, long bytes)
{
    private readonly Lock _gate = new();
    private TaskCompletionSource _change = NewChange();
    private int _puts;
    private long _bytes;

    /// <summary>Waits until there is room for a put of the given size, and then counts that put as in flight.</summary>
    public async Task EnterAsync(long size, CancellationToken token)
    {
        while (true)
        {
            // Check for cancellation explicitly. If puts complete quickly, there is always room and the cancellable wait below never runs.
            token.ThrowIfCancellationRequested();
            if (TryEnter(size, out Task change))
                return;
            await change.WaitAsync(token);
        }
    }

    public void Leave(long size)
    {
        TaskCompletionSource change;
        lock (_gate)
        {
            _puts--;
            _bytes -= size;
            (change, _change) = (_change, NewChange());
        }
        change.SetResult();
    }

    /// <summary>Completes when nothing is in flight.</summary>
    public async Task DrainAsync()
    {
        while (!IsEmpty(out Task change))
            await change;
    }

    private static TaskCompletionSource NewChange() => new(TaskCreationOptions.RunContinuationsAsynchronously);

    private bool TryEnter(long size, out Task change)
    {
        lock (_gate)
        {
            change = _change.Task;
            if (_puts > 0 && (_puts == puts || _bytes + size > bytes))
                return false;
            _puts++;
            _bytes += size;
            return true;
        }
    }

    private bool IsEmpty(out Task change)
    {
        lock (_gate)
        {
            change = _change.Task;
            return _puts == 0;
        }
    }
}
