namespace Regatta.Server.Calls;

/// <summary>Counts reads per second. Not synchronized, so concurrent reads can be undercounted.</summary>
internal sealed class ReadRate
{
    private long _second;
    private int _count;

    /// <param name="now">The current time on a monotonic clock.</param>
    /// <returns>The number of reads in this second, including this one.</returns>
    public int Add(TimeSpan now)
    {
        long second = now.Ticks / TimeSpan.TicksPerSecond;
        if (second != _second)
            (_second, _count) = (second, 0);
        return ++_count;
    }
}
