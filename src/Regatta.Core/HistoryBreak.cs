namespace Regatta.Core;

/// <summary>
/// The latest jump in a table's revision numbers. After a recovery the table continues far above every revision that a client might have
/// seen, so that no revision number is reused. All fields are 0 if the table has had no break.
/// </summary>
/// <remarks><c>Earlier &lt;= Previous &lt; Revision</c>. See docs/design/decisions/0034.</remarks>
/// <param name="Revision">The revision of the break. It changes no key.</param>
/// <param name="Previous">The table's last revision before the break.</param>
/// <param name="Earlier">The revision of the previous break, or 0 if there was none.</param>
public readonly record struct HistoryBreak(long Revision, long Previous, long Earlier)
{
    /// <summary>
    /// The highest revision that a caller can request for a break. It leaves room for thousands of further breaks below 2^53, the limit of
    /// exact integers in JSON.
    /// </summary>
    public const long HighestRequested = 9_000_000_000_000_000;

    /// <summary>The lowest revision that a history break can jump to, even if the system clock is wrong.</summary>
    public const long Lowest = Margin;

    /// <summary>
    /// How far a break jumps past the highest known revision. The margin exceeds the number of unreplicated writes that a lost site could
    /// have accepted. The <c>RevisionClock</c> advances this far in 17 minutes.
    /// </summary>
    private const long Margin = 1000 * RevisionClock.PerSecond;

    /// <summary>
    /// The margin to use if an earlier break already moved the table's revision up to the time-based <c>RevisionClock</c>. A small margin
    /// is then enough, because writes cannot push the revision ahead of that clock.
    /// </summary>
    private const long SmallMargin = RevisionClock.PerSecond / 10;

    /// <summary>
    /// Chooses the revision that a new history break jumps to. This is normally the current time, converted to a revision by
    /// <see cref="RevisionClock"/>.
    /// </summary>
    /// <remarks>
    /// Writes never push a revision ahead of that clock, so the result exceeds every revision at every site, even unreplicated ones. The
    /// result should not be far ahead of the clock either. Otherwise a site that missed this break could choose a lower revision for the
    /// next break.
    /// </remarks>
    /// <param name="known">The highest known revision. The result is always greater, even if the clock is wrong.</param>
    /// <param name="clockOffset">Added to the clock's value, in revisions.</param>
    public static long Above(long known, DateTimeOffset now, long clockOffset)
    {
        long time = RevisionClock.At(now) + clockOffset;
        bool followsClock = RevisionClock.RunsAt(now) && known >= Lowest && known <= time + RevisionClock.Skew;
        return Math.Max(time, known + (followsClock ? SmallMargin : Margin));
    }

    /// <summary>
    /// Whether a revision is so far above the known one that a history break, not ordinary writes, must lie between them.
    /// </summary>
    public static bool IsBetween(long known, long revision) => revision >= Lowest && revision - SmallMargin >= known;

    /// <summary>
    /// How long to wait for the <c>RevisionClock</c> to catch up with a break's revision, so that repeated breaks do not run ever further
    /// ahead of the clock. At most 0.1 s.
    /// </summary>
    public static TimeSpan Delay(long revision, DateTimeOffset now, long clockOffset) =>
        revision - RevisionClock.At(now) - clockOffset is > 0 and <= RevisionClock.Skew + SmallMargin and var lead
            ? RevisionClock.Duration(Math.Min(lead, SmallMargin))
            : TimeSpan.Zero;

    /// <summary>
    /// Whether this break skipped the given revision. A client that saw such a revision saw a write that the recovery discarded.
    /// </summary>
    public bool Skips(long revision) => Previous < revision && revision < Revision;

    /// <summary>Whether this break skipped the given revision, or an earlier break might have skipped it.</summary>
    public bool MaySkip(long revision) => Skips(revision) || (revision > 0 && revision < Earlier);
}
