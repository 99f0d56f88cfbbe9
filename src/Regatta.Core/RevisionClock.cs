namespace Regatta.Core;

/// <summary>
/// The time of day as a revision: ticks of 10 µs since 2026. It stays below 10^14 until 2057, because Lua's JSON keeps only 14 digits.
/// A history break jumps to this clock, so no table may outrun it. Pure.
/// </summary>
/// <remarks>See docs/design/decisions/0034.</remarks>
public static class RevisionClock
{
    public const long PerSecond = 100_000;

    /// <summary>By how much the clocks of two nodes may differ.</summary>
    public const long Skew = 60 * PerSecond;

    /// <summary>In the year 4561. A clock that is wrong must not use up the revisions.</summary>
    private const long Last = 8_000_000_000_000_000;

    private const long TimeSpanTicks = TimeSpan.TicksPerSecond / PerSecond;

    private static readonly DateTimeOffset Start = new(2026, 1, 1, 0, 0, 0, TimeSpan.Zero);

    public static long At(DateTimeOffset time) => Math.Clamp((time - Start).Ticks / TimeSpanTicks, 0, Last);

    /// <summary>False for a time that is certainly wrong. The clock does not advance then.</summary>
    public static bool RunsAt(DateTimeOffset time) => At(time) is > 0 and < Last;

    /// <summary>The time in which the clock advances by so many revisions.</summary>
    public static TimeSpan Duration(long revisions) => TimeSpan.FromTicks(revisions * TimeSpanTicks);
}
