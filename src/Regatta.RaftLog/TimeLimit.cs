namespace Regatta.RaftLog;

/// <summary>
/// A cancellation token that fires after a timeout, or when one of the given tokens does. Use it instead of a timer that calls Cancel: that
/// callback may run while the source is being disposed, and its exception would end the process. Thread-safe.
/// </summary>
public sealed class TimeLimit : IDisposable
{
    private readonly CancellationTokenSource _over;
    private readonly CancellationTokenSource _any;

    /// <param name="duration">The timeout, counted from now.</param>
    public TimeLimit(TimeSpan duration, TimeProvider time, params ReadOnlySpan<CancellationToken> others)
    {
        // Use the token source's built-in timer, which is safe even if it fires during disposal.
        _over = new CancellationTokenSource(duration, time);
        _any = CancellationTokenSource.CreateLinkedTokenSource([_over.Token, .. others]);
    }

    public CancellationToken Token => _any.Token;

    /// <summary>Sets a new timeout, counted from now. <see cref="Timeout.InfiniteTimeSpan"/> suspends it.</summary>
    public void Restart(TimeSpan duration) => _over.CancelAfter(duration);

    public void Dispose()
    {
        _any.Dispose();
        _over.Dispose();
    }
}
