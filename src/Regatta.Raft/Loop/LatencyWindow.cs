namespace Regatta.Raft.Loop;

/// <summary>
/// Limits the bytes of large entries on their way to a disk, so that a small entry or a heartbeat that follows them waits only briefly.
/// The limit is what the disk takes within twice the shortest recent delay, plus <paramref name="slack"/>. Not thread-safe.
/// </summary>
/// <remarks>See docs/design/limits.md#isolation-between-tables.</remarks>
/// <param name="maxBytes">The largest limit.</param>
public sealed class LatencyWindow(TimeProvider time, TimeSpan slack, long maxBytes)
{
    /// <summary>Entries of up to this many bytes do not wait for the window.</summary>
    public const int SmallBytes = 64 << 10;

    private const long MinBytes = 256 << 10;
    private const long InitialBytes = 1 << 20;

    // The shortest delay is that of this period and the last one, so that the window follows a disk that has become slower.
    private static readonly TimeSpan Period = TimeSpan.FromSeconds(10);

    private long _periodStartedAt = time.GetTimestamp();
    private TimeSpan _minDelay = Period;
    private TimeSpan _minDelayOfLastPeriod = Period;

    /// <summary>The current limit on the bytes in flight.</summary>
    public long LimitBytes { get; private set; } = Math.Min(InitialBytes, maxBytes);

    /// <summary>How long the bytes in flight should take at most.</summary>
    public TimeSpan TargetDelay => (2 * (_minDelay < _minDelayOfLastPeriod ? _minDelay : _minDelayOfLastPeriod)) + slack;

    /// <summary>Records that some bytes have arrived. The limit at most halves or doubles.</summary>
    /// <param name="bytesInFlight">The bytes that were in flight when these were sent, including them.</param>
    /// <param name="sentAt">A timestamp.</param>
    public void RecordArrival(long bytes, long bytesInFlight, long sentAt, long now)
    {
        if (time.GetElapsedTime(_periodStartedAt, now) >= Period)
            (_periodStartedAt, _minDelayOfLastPeriod, _minDelay) = (now, _minDelay, Period);
        TimeSpan delay = time.GetElapsedTime(sentAt, now);
        if (delay < _minDelay)
            _minDelay = delay;
        if (bytes <= SmallBytes)
            return;

        double gain = Math.Min(TargetDelay / delay, 2);
        long idealBytes = (long)(bytesInFlight * gain);
        long limit = gain < 1 ? Math.Clamp(idealBytes, LimitBytes / 2, LimitBytes) : Math.Clamp(idealBytes, LimitBytes, 2 * LimitBytes);
        LimitBytes = Math.Min(Math.Max(limit, MinBytes), maxBytes);
    }
}
