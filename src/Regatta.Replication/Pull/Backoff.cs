namespace Regatta.Replication.Pull;

/// <summary>
/// Exponential backoff with a maximum, and up to half of each delay removed at random, so that followers do not retry at the same time. Not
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
