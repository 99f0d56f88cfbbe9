using System.Diagnostics;

namespace Regatta.Platform;

/// <summary>
/// Aligns a process's periodic tasks to common ticks, so that they wake up together. A wake-up costs more than most of these tasks do.
/// Thread-safe.
/// </summary>
public static class SharedTicks
{
    // The time between ticks. It equals the default interval of Raft heartbeats and of freshness probes between sites.
    internal const long PeriodMs = 200;

    // The maximum time by which a delay is extended to reach a tick. Without this slack, a delay that ends just before a tick would be cut
    // back to the previous one.
    private const long MostLateMs = 12;

    // Each process counts ticks from its own start, so that nodes on one machine do not tick in step. If they did, they could keep polling
    // each other's staleness data just before it is refreshed.
    private static readonly long Origin = Stopwatch.GetTimestamp();

    /// <summary>Milliseconds since the first tick, rounded down.</summary>
    internal static long NowMs => Stopwatch.GetElapsedTime(Origin).Ticks / TimeSpan.TicksPerMillisecond;

    /// <summary>
    /// Adjusts a delay so that it ends on a shared tick. The delay is usually shortened, but can grow by a sixteenth, up to 12 ms. It is
    /// unchanged if it reaches no tick, or if the clock is simulated.
    /// </summary>
    public static TimeSpan Align(this TimeProvider time, TimeSpan pause) =>
        time is BootClock ? Align(pause, NowMs) : pause;

    /// <summary>
    /// Adjusts a delay so that it ends on a shared tick, given that it starts <paramref name="nowMs"/> milliseconds after a tick.
    /// </summary>
    public static TimeSpan Align(TimeSpan pause, long nowMs)
    {
        long length = (long)pause.TotalMilliseconds;
        long tick = (nowMs + length + Math.Min(length / 16, MostLateMs)) / PeriodMs * PeriodMs;
        return tick > nowMs ? TimeSpan.FromMilliseconds(tick - nowMs) : pause;
    }
}
