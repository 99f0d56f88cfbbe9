namespace Regatta.Server;

/// <summary>
/// An asynchronous event that wakes all waiting tasks when some state changes. To avoid missing a change, first get the <see cref="Next"/>
/// task, then check the state, and then await the task. Thread-safe.
/// </summary>
internal sealed class WakeAllSignal
{
    private readonly HashSet<TaskCompletionSource> _waiters = [];
    private TaskCompletionSource _nextRaise = new(TaskCreationOptions.RunContinuationsAsynchronously);

    public Task Next => Volatile.Read(ref _nextRaise).Task;

    public Task WaitUntilAsync(Func<bool> condition, TimeProvider time, CancellationToken cancellationToken) => ChangeWaiter.WaitUntilAsync(
        waiter =>
        {
            waiter.Register(this);
            return condition();
        },
        time, cancellationToken);

    /// <summary>
    /// Waits until <c>next</c>, an earlier value of <see cref="Next"/>, completes or the token is cancelled. Never throws, and can return
    /// early. Use it where thousands wait: to cancel <c>next.WaitAsync</c>, the runtime searches a list of all of the task's waiters.
    /// </summary>
    public async Task WaitOrCancelAsync(Task next, CancellationToken cancellationToken)
    {
        TaskCompletionSource waiter = new(TaskCreationOptions.RunContinuationsAsynchronously);
        lock (_waiters)
        {
            if (next.IsCompleted)
                return;
            _waiters.Add(waiter);
        }

        await using (cancellationToken.UnsafeRegister(static state => ((TaskCompletionSource)state!).TrySetResult(), waiter))
            await waiter.Task;
        lock (_waiters)
            _waiters.Remove(waiter);
    }

    /// <summary>Call this after the state has changed.</summary>
    public void Raise()
    {
        Interlocked.Exchange(ref _nextRaise, new(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult();
        lock (_waiters)
        {
            foreach (TaskCompletionSource waiter in _waiters)
                waiter.TrySetResult();
        }
    }
}
