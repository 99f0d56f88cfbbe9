namespace Regatta.Server;

/// <summary>
/// An asynchronous event that wakes all tasks waiting for a change. Take <see cref="Next"/> before reading the state, or a change can be
/// missed. Thread-safe.
/// </summary>
internal sealed class Signal
{
    private TaskCompletionSource _next = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <summary>Completes at the next <see cref="Raise"/>.</summary>
    public Task Next => Volatile.Read(ref _next).Task;

    /// <summary>Call this after the state has changed.</summary>
    public void Raise() => Interlocked.Exchange(ref _next, new(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult();
}
