namespace Regatta.Transport;

/// <summary>
/// Counts the calls from other nodes that are being handled, so that <c>PeerNetwork</c> can wait for them at shutdown. Thread-safe.
/// </summary>
internal sealed class ActiveCallTracker
{
    private readonly TaskCompletionSource _drained = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <summary>The number of running calls, plus 1 until <c>DrainAsync</c> is called, so that it cannot reach 0 before shutdown.</summary>
    private long _count = 1;

    public void Enter() => Interlocked.Increment(ref _count);

    public void Leave()
    {
        if (Interlocked.Decrement(ref _count) == 0)
            _drained.TrySetResult();
    }

    /// <summary>Waits for all running calls to finish. Call this once, after the last connection has closed.</summary>
    public Task DrainAsync()
    {
        Leave();
        return _drained.Task;
    }
}
