namespace Regatta.Client;

/// <summary>
/// Limits the number and bytes of the puts that a <c>PutPipeline</c> has in flight. A put above the byte limit is sent alone. Only one
/// caller at a time may call <c>AcquireAsync</c>; any thread may call <c>Release</c>.
/// </summary>
/// <param name="maxPuts">Maximum number of puts, at least 1.</param>
/// <param name="maxBytes">Maximum bytes of keys and values.</param>
internal sealed class InFlightLimiter(int maxPuts, long maxBytes)
{
    private readonly Lock _gate = new();
    private TaskCompletionSource _capacityReleasedSignal = CreateSignal();
    private int _putsInFlight;
    private long _bytesInFlight;

    /// <summary>Waits until there is room for a put of the given size, and then counts that put as in flight.</summary>
    public async Task AcquireAsync(long size, CancellationToken token)
    {
        while (true)
        {
            // Check for cancellation explicitly. If puts complete quickly, there is always room and the cancellable wait below never runs.
            token.ThrowIfCancellationRequested();
            if (TryAcquire(size, out Task released))
                return;
            await released.WaitAsync(token).ConfigureAwait(false);
        }
    }

    public void Release(long size)
    {
        TaskCompletionSource released;
        lock (_gate)
        {
            _putsInFlight--;
            _bytesInFlight -= size;
            (released, _capacityReleasedSignal) = (_capacityReleasedSignal, CreateSignal());
        }
        released.SetResult();
    }

    /// <summary>Completes when nothing is in flight.</summary>
    public async Task DrainAsync()
    {
        while (!IsEmpty(out Task released))
            await released.ConfigureAwait(false);
    }

    private static TaskCompletionSource CreateSignal() => new(TaskCreationOptions.RunContinuationsAsynchronously);

    private bool TryAcquire(long size, out Task released)
    {
        lock (_gate)
        {
            released = _capacityReleasedSignal.Task;
            if (_putsInFlight > 0 && (_putsInFlight == maxPuts || _bytesInFlight + size > maxBytes))
                return false;
            _putsInFlight++;
            _bytesInFlight += size;
            return true;
        }
    }

    private bool IsEmpty(out Task released)
    {
        lock (_gate)
        {
            released = _capacityReleasedSignal.Task;
            return _putsInFlight == 0;
        }
    }
}
