namespace Regatta.Node.Metrics;

/// <summary>Caches a value for 200 ms, so that all gauges of one metrics scrape report the same state. Thread-safe.</summary>
internal sealed class ScrapeCache<T>(Func<T> read, TimeProvider time)
    where T : class
{
    // Longer than one metrics scrape takes, so that the value does not change during the scrape.
    private static readonly TimeSpan Ttl = TimeSpan.FromMilliseconds(200);

    private volatile Entry? _entry;

    public T Latest => _entry is { } entry && time.GetElapsedTime(entry.ReadAt) < Ttl ? entry.Value : Refresh();

    /// <summary>Refreshes the cached value, so that the next metrics scrape reports current data.</summary>
    public T Refresh()
    {
        Entry entry = new(read(), time.GetTimestamp());
        _entry = entry;
        return entry.Value;
    }

    private sealed record Entry(T Value, long ReadAt);
}
