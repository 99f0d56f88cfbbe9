namespace Regatta.Server.Calls;

/// <summary>Counts reads per second. Not synchronized, so concurrent reads can be undercounted.</summary>
internal sealed class ReadRateCounter
{
    private long _currentSecond;
    private int _readsThisSecond;

    /// <param name="now">The current time on a monotonic clock.</param>
    /// <returns>The number of reads in this second, including this one.</returns>
    public int RecordRead(TimeSpan now)
    {
        long second = now.Ticks / TimeSpan.TicksPerSecond;
        if (second != _currentSecond)
            (_currentSecond, _readsThisSecond) = (second, 0);
        return ++_readsThisSecond;
    }
}
