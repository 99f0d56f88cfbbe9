namespace Regatta.Core;

/// <summary>
/// Provides a token that is cancelled after a timeout, or when any of the given tokens is cancelled. Use this instead of calling
/// <c>CancellationTokenSource.Cancel</c> from a timer. Such a call can race with the source's disposal, and the resulting exception would
/// crash the process. Thread-safe.
/// </summary>
public sealed class TimeLimit : IDisposable
{
    private readonly CancellationTokenSource _timeout;
    private readonly CancellationTokenSource _linked;

    public TimeLimit(TimeSpan duration, TimeProvider time, params ReadOnlySpan<CancellationToken> linkedTokens)
    {
        // Use the token source's built-in timer, which is safe even if it fires during disposal.
        _timeout = new CancellationTokenSource(duration, time);
        _linked = CancellationTokenSource.CreateLinkedTokenSource([_timeout.Token, .. linkedTokens]);
    }

    public CancellationToken Token => _linked.Token;

    /// <summary>Sets a new timeout, counted from now. Pass <see cref="Timeout.InfiniteTimeSpan"/> to stop the timer.</summary>
    public void Restart(TimeSpan duration) => _timeout.CancelAfter(duration);

    public void Dispose()
    {
        _linked.Dispose();
        _timeout.Dispose();
    }
}
