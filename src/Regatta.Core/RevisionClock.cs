namespace Regatta.Core;

/// <summary>
/// Converts wall-clock time to a revision number, counting one revision for every 10 µs since 2026. A history break jumps to this number in
/// order to get above all revisions used so far. For that to work, writes must never push a table's revision ahead of this clock.
/// </summary>
/// <remarks>
/// The number stays below 10^14 until 2057. This matters for Lua clients, whose JSON library keeps only 14 digits. See
/// docs/design/failover.md#history-breaks.
/// </remarks>
public static class RevisionClock
{
    public const long RevisionsPerSecond = 100_000;

    /// <summary>The tolerated difference between two nodes' clocks: one minute, expressed in revisions.</summary>
    public const long MaxSkewRevisions = 60 * RevisionsPerSecond;

    /// <summary>
    /// The clock's maximum value, reached in the year 4561. It keeps a wrong system time from exhausting the revision numbers.
    /// </summary>
    private const long MaxRevision = 8_000_000_000_000_000;

    private const long TicksPerRevision = TimeSpan.TicksPerSecond / RevisionsPerSecond;

    private static readonly DateTimeOffset Start = new(2026, 1, 1, 0, 0, 0, TimeSpan.Zero);

    public static long RevisionAt(DateTimeOffset time) => Math.Clamp((time - Start).Ticks / TicksPerRevision, 0, MaxRevision);

    /// <summary>
    /// Whether the given time can be converted to a revision, which is the case for the years 2026 to 4561. Any other time is certainly
    /// wrong, and <c>RevisionAt</c> clamps it to that range.
    /// </summary>
    public static bool IsInRange(DateTimeOffset time) => RevisionAt(time) is > 0 and < MaxRevision;

    public static TimeSpan ToDuration(long revisions) => TimeSpan.FromTicks(revisions * TicksPerRevision);
}
