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

    /// <summary>More writes than a lost site can have accepted unnoticed.</summary>
    private const long Margin = 1_000_000_000;

    /// <summary>The margin while the revisions follow the clock, which is ahead of any writes.</summary>
    private const long SmallMargin = 100_000;

    /// <summary>In microseconds. A revision that is further ahead of the clock says that the clock cannot be relied on.</summary>
    private const long ClockSkew = 60_000_000;

    /// <summary>In the year 2223. A clock that is wrong must not use up the revisions.</summary>
    private const long LatestTime = 8_000_000_000_000_000;

    /// <summary>
    /// The revision for a new break: the time in microseconds. No table takes a revision every microsecond, so a later break is above all
    /// earlier revisions at all sites, also those that nobody knows. A margin must not lift it far above the clock, or the next break,
    /// made by a site that has missed this one, would be lower.
    /// </summary>
    /// <param name="known">The highest known revision. The result is above it, whatever the time is.</param>
    /// <param name="clockOffset">Added to the time.</param>
    public static long Above(long known, DateTimeOffset now, long clockOffset)
    {
        long time = Math.Min((now - DateTimeOffset.UnixEpoch).Ticks / TimeSpan.TicksPerMicrosecond, LatestTime) + clockOffset;
        bool followsClock = MayPrecede(known) && known <= time + ClockSkew;
        return Math.Max(time, known + (followsClock ? SmallMargin : Margin));
    }

    /// <summary>Whether a table at this revision may have had a break.</summary>
    public static bool MayPrecede(long revision) => revision >= Margin;

    /// <summary>Whether this break has jumped over a revision. A client that has seen it has seen a write that was given up.</summary>
    public bool Skips(long revision) => Previous < revision && revision < Revision;

    /// <summary>Whether this break has jumped over a revision, or an earlier one may have.</summary>
    public bool MaySkip(long revision) => Skips(revision) || (revision > 0 && revision < Earlier);
}
