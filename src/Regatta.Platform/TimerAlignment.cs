using System.Diagnostics;

namespace Regatta.Platform;

/// <summary>
/// Aligns the process's periodic tasks to a shared 200 ms tick, so that they all run after a single wake-up. Waking a thread costs more
/// than running most of these tasks. Thread-safe.
/// </summary>
public static class TimerAlignment
{
    // The time between ticks. It equals the default interval of Raft heartbeats and of freshness probes between sites.
    internal const long PeriodMs = 200;

    // The most that Align may add to a delay to reach the next tick. If it always rounded down, a delay that ends 1 ms before a tick would
    // lose 199 ms.
    private const long MaxRoundUpMs = 12;

    // Each process counts ticks from its own start, so that nodes on one machine tick at different times. If they ticked together, one node
    // might always poll another just before that node refreshes its staleness, and so always get an old value.
    private static readonly long StartedAt = Stopwatch.GetTimestamp();

    /// <summary>Milliseconds since the first tick, rounded down.</summary>
    internal static long MsSinceFirstTick => Stopwatch.GetElapsedTime(StartedAt).Ticks / TimeSpan.TicksPerMillisecond;

    /// <summary>
    /// Rounds a delay so that it ends on a shared tick. Usually rounds down, but rounds up if that adds at most 1/16 of the delay and at
    /// most 12 ms. Returns the delay unchanged if it is too short to reach the next tick, or if the clock is simulated.
    /// </summary>
    public static TimeSpan Align(this TimeProvider time, TimeSpan delay) =>
        time is BootClock ? Align(delay, MsSinceFirstTick) : delay;

    /// <summary>
    /// Adjusts a delay so that it ends on a shared tick, given that it starts <paramref name="nowMs"/> milliseconds after a tick.
    /// </summary>
    public static TimeSpan Align(TimeSpan delay, long nowMs)
    {
        long delayMs = (long)delay.TotalMilliseconds;
        long tick = (nowMs + delayMs + Math.Min(delayMs / 16, MaxRoundUpMs)) / PeriodMs * PeriodMs;
        return tick > nowMs ? TimeSpan.FromMilliseconds(tick - nowMs) : delay;
    }
}
