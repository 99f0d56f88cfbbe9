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

    /// <summary>Waits until a condition on the signalled state holds.</summary>
    public Task UntilAsync(Func<bool> holds, TimeProvider time, CancellationToken cancellationToken) => NextChange.UntilAsync(
        next =>
        {
            next.Of(this);
            return holds();
        },
        time, cancellationToken);

    /// <summary>Wakes all waiting tasks. Call this after the state has changed.</summary>
    public void Raise() => Interlocked.Exchange(ref _next, new(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult();
}
