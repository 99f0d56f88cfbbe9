namespace Regatta.RaftLog;

/// <summary>
/// A token that is cancelled after a time, or with another token. With a timer that calls Cancel, the callback may run while the source is
/// being disposed; the exception would end the process. This class avoids that: use it instead of such timers. Thread-safe.
/// </summary>
public sealed class TimeLimit : IDisposable
{
    private readonly CancellationTokenSource _over;
    private readonly CancellationTokenSource _any;

    /// <param name="duration">From now on.</param>
    public TimeLimit(TimeSpan duration, TimeProvider time, params ReadOnlySpan<CancellationToken> others)
    {
        // The source's own timer may fire during its disposal.
        _over = new CancellationTokenSource(duration, time);
        _any = CancellationTokenSource.CreateLinkedTokenSource([_over.Token, .. others]);
    }

    public CancellationToken Token => _any.Token;

    public void Dispose()
    {
        _any.Dispose();
        _over.Dispose();
    }
}
