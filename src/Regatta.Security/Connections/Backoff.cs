namespace Regatta.Security.Connections;

/// <summary>
/// The delays between retries. They double from <paramref name="initial"/> up to <paramref name="max"/>. Each is randomly shortened by up
/// to half, so that callers that failed together do not retry together. Not thread-safe.
/// </summary>
/// <param name="random">Usually <see cref="Random.Shared"/>, which the simulator seeds.</param>
internal sealed class Backoff(TimeSpan initial, TimeSpan max, Random random)
{
    private TimeSpan? _delayBeforeJitter;

    public TimeSpan Next()
    {
        TimeSpan ceiling = _delayBeforeJitter ?? initial;
        _delayBeforeJitter = 2 * ceiling < max ? 2 * ceiling : max;
        return ceiling * (1 - (random.NextDouble() / 2));
    }

    public void Reset() => _delayBeforeJitter = null;
}
