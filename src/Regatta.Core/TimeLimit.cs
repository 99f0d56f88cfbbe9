namespace Regatta.Core;

/// <summary>
/// Provides a token that is cancelled after a timeout, or when any of the given tokens is cancelled. Use this instead of calling
/// <c>CancellationTokenSource.Cancel</c> from a timer. Such a call can race with the source's disposal, and the resulting exception would
/// crash the process. Thread-safe.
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

    /// <summary>Sets a new timeout, counted from now. Pass <see cref="Timeout.InfiniteTimeSpan"/> to stop the timer.</summary>
    public void Restart(TimeSpan duration) => _over.CancelAfter(duration);

    public void Dispose()
    {
        _any.Dispose();
        _over.Dispose();
    }
}
