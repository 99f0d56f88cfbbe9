namespace Regatta.Server.Calls;

/// <summary>Counts reads per second. Concurrent callers may lose a count.</summary>
internal sealed class ReadRate
{
    private long _second;
    private int _count;

    /// <param name="now">Monotonic.</param>
    /// <returns>The number of reads in this second, including this one.</returns>
    public int Add(TimeSpan now)
    {
        long second = now.Ticks / TimeSpan.TicksPerSecond;
        if (second != _second)
            (_second, _count) = (second, 0);
        return ++_count;
    }
}
