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

    // How much a delay can be extended to reach a tick. A task runs slightly after its tick, so its next delay could otherwise end just
    // short of the next tick.
    private const long MostLateMs = 12;

    // Each process counts ticks from its own start, so that nodes on one machine do not tick in step. Otherwise they could all ask each
    // other for freshness data just before it is renewed.
    private static readonly long Origin = Stopwatch.GetTimestamp();

    /// <summary>Milliseconds since the first tick, rounded down.</summary>
    internal static long NowMs => Stopwatch.GetElapsedTime(Origin).Ticks / TimeSpan.TicksPerMillisecond;

    /// <summary>
    /// Shortens a delay so that it ends on a shared tick, or extends it by at most a sixteenth (up to 12 ms) to reach one. The delay is
    /// unchanged if it spans no tick, or if the clock is virtual, where wake-ups cost nothing.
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
