namespace Regatta.Node.Metrics;

/// <summary>Caches a value for 200 ms, so that all gauges of one metrics scrape report the same state. Thread-safe.</summary>
internal sealed class Reading<T>(Func<T> read, TimeProvider time)
    where T : class
{
    // Longer than one metrics scrape takes, so that the value does not change during the scrape.
    private static readonly TimeSpan Lifetime = TimeSpan.FromMilliseconds(200);

    private volatile Dated? _last;

    public T Latest => _last is { } last && time.GetElapsedTime(last.At) < Lifetime ? last.Value : Renew();

    /// <summary>Refreshes the cached value, so that the next metrics scrape reports current data.</summary>
    public T Renew()
    {
        Dated renewed = new(read(), time.GetTimestamp());
        _last = renewed;
        return renewed.Value;
    }

    /// <summary>A cached value with the timestamp at which it was read.</summary>
    private sealed record Dated(T Value, long At);
}
