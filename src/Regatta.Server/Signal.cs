namespace Regatta.Server;

/// <summary>
/// An asynchronous event that wakes all waiting tasks when some state changes. To avoid missing a change, first get the <see cref="Next"/>
/// task, then check the state, and then await the task. Thread-safe.
/// </summary>
internal sealed class Signal
{
    private TaskCompletionSource _next = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <summary>Completes at the next <see cref="Raise"/>.</summary>
    public Task Next => Volatile.Read(ref _next).Task;

    /// <summary>Waits until the condition is true, checking it again each time the signal is raised.</summary>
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
