namespace Regatta.Server;

/// <summary>
/// An asynchronous event that wakes all waiting tasks when some state changes. To avoid missing a change, first get the <see cref="Next"/>
/// task, then check the state, and then await the task. Thread-safe.
/// </summary>
internal sealed class WakeAllSignal
{
    private TaskCompletionSource _nextRaise = new(TaskCreationOptions.RunContinuationsAsynchronously);

    public Task Next => Volatile.Read(ref _nextRaise).Task;

    public Task WaitUntilAsync(Func<bool> condition, TimeProvider time, CancellationToken cancellationToken) => ChangeWaiter.WaitUntilAsync(
        waiter =>
        {
            waiter.Register(this);
            return condition();
        },
        time, cancellationToken);

    /// <summary>Call this after the state has changed.</summary>
    public void Raise() => Interlocked.Exchange(ref _nextRaise, new(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult();
}
