namespace Regatta.Core;

/// <summary>
/// The latest jump of a table's revisions. After a recovery the table continues far above every revision that a client may have seen, so
/// that no revision gets a second meaning. All fields are 0 if there was none.
/// </summary>
/// <remarks><c>Earlier &lt;= Previous &lt; Revision</c>. See docs/design/decisions/0034.</remarks>
/// <param name="Revision">The revision of the break. It changes no key.</param>
/// <param name="Previous">The revision before it.</param>
/// <param name="Earlier">The revision of the break before this one; 0: none.</param>
public readonly record struct HistoryBreak(long Revision, long Previous, long Earlier)
{
    /// <summary>The most that may be asked for. It leaves room for thousands of breaks below 2^53, up to which JSON is exact.</summary>
    public const long HighestRequested = 9_000_000_000_000_000;

    /// <summary>No break is lower, whatever the time is.</summary>
    public const long Lowest = Margin;

    /// <summary>More writes than a lost site can have accepted unnoticed. On the clock it is 17 minutes.</summary>
    private const long Margin = 1000 * RevisionClock.PerSecond;

    /// <summary>The margin while the revisions follow the clock, which is ahead of any writes.</summary>
    private const long SmallMargin = RevisionClock.PerSecond / 10;

    /// <summary>
    /// The revision for a new break: the <see cref="RevisionClock"/>. No table outruns that clock, so a later break is above all
    /// earlier revisions at all sites, also those that nobody knows. A margin must not lift it far above the clock, or the next break,
    /// made by a site that has missed this one, would be lower.
    /// </summary>
    /// <param name="known">The highest known revision. The result is above it, whatever the time is.</param>
    /// <param name="clockOffset">Added to the time.</param>
    public static long Above(long known, DateTimeOffset now, long clockOffset)
    {
        long time = RevisionClock.At(now) + clockOffset;
        bool followsClock = RevisionClock.RunsAt(now) && known >= Lowest && known <= time + RevisionClock.Skew;
        return Math.Max(time, known + (followsClock ? SmallMargin : Margin));
    }

    /// <summary>Whether there must be a break between a known revision and a later one, rather than a few more writes.</summary>
    public static bool IsBetween(long known, long revision) => revision >= Lowest && revision - SmallMargin >= known;

    /// <summary>How long a break waits for the clock, so that the margins of repeated breaks do not add up. At most 0.1 s.</summary>
    public static TimeSpan Delay(long revision, DateTimeOffset now, long clockOffset) =>
        revision - RevisionClock.At(now) - clockOffset is > 0 and <= RevisionClock.Skew + SmallMargin and var lead
            ? RevisionClock.Duration(Math.Min(lead, SmallMargin))
            : TimeSpan.Zero;

    /// <summary>Whether this break has jumped over a revision. A client that has seen it has seen a write that was given up.</summary>
    public bool Skips(long revision) => Previous < revision && revision < Revision;

    /// <summary>Whether this break has jumped over a revision, or an earlier one may have.</summary>
    public bool MaySkip(long revision) => Skips(revision) || (revision > 0 && revision < Earlier);
}
