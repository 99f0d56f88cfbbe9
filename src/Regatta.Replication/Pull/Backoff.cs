namespace Regatta.Replication.Pull;

/// <summary>
/// Capped exponential backoff with jitter. Each delay is randomly shortened by up to half, so that followers do not all retry at once. Not
/// thread-safe.
/// </summary>
internal sealed class Backoff(PullOptions options, Random random)
{
    private TimeSpan _next = options.FirstWait;

    public TimeSpan Next()
    {
        TimeSpan wait = _next * (1 - (random.NextDouble() / 2));
        _next = _next * 2 < options.LongestWait ? _next * 2 : options.LongestWait;
        return wait;
    }

    public void Reset() => _next = options.FirstWait;
}
