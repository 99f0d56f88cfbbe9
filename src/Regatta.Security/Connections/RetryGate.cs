namespace Regatta.Security.Connections;

/// <summary>Applies a <see cref="Backoff"/> to work that has no retry loop of its own, because events trigger it. Thread-safe.</summary>
internal sealed class RetryGate(Backoff backoff)
{
    private readonly Lock _gate = new();
    private (long At, TimeSpan Delay)? _lastFailure;

    public bool CanRetry(TimeProvider time)
    {
        lock (_gate)
            return _lastFailure is not { } failure || time.GetElapsedTime(failure.At) >= failure.Delay;
    }

    public void RecordFailure(TimeProvider time)
    {
        lock (_gate)
            _lastFailure = (time.GetTimestamp(), backoff.Next());
    }

    public void RecordSuccess()
    {
        lock (_gate)
        {
            _lastFailure = null;
            backoff.Reset();
        }
    }
}
