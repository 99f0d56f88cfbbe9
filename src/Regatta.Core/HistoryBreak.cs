namespace Regatta.Core;

/// <summary>
/// Describes a table's latest history break. After a recovery, the table's revision jumps far above any that a client might have seen, so
/// that no revision number is reused. All fields are 0 if the table has had no break.
/// </summary>
/// <remarks><c>EarlierBreakRevision &lt;= RevisionBeforeBreak &lt; Revision</c>. See docs/design/failover.md#history-breaks.</remarks>
/// <param name="Revision">The revision that the table jumped to. No key changes at this revision.</param>
/// <param name="RevisionBeforeBreak">The table's last revision before the break.</param>
/// <param name="EarlierBreakRevision">The revision that the previous break jumped to, or 0 if there was none.</param>
public readonly record struct HistoryBreak(long Revision, long RevisionBeforeBreak, long EarlierBreakRevision)
{
    /// <summary>
    /// The highest revision that a caller can request for a break. It leaves room for thousands of further breaks below 2^53, the limit of
    /// exact integers in JSON.
    /// </summary>
    public const long MaxRequestedRevision = 9_000_000_000_000_000;

    /// <summary>
    /// The lowest revision that a history break can jump to. The target revision is normally derived from the current time, but this
    /// minimum holds even if the system clock is wrong.
    /// </summary>
    public const long MinTargetRevision = RevisionJump;

    /// <summary>
    /// How far a history break jumps past the highest known revision: 100 million revisions, or 17 minutes on the <c>RevisionClock</c>.
    /// This exceeds the number of unreplicated writes that a lost site could have accepted.
    /// </summary>
    private const long RevisionJump = 1000 * RevisionClock.RevisionsPerSecond;

    /// <summary>
    /// Replaces <c>RevisionJump</c> if an earlier break has already moved the table's revision up to the <c>RevisionClock</c>. Writes never
    /// overtake that clock, so jumping to its current value skips all lost revisions, and a small margin is enough.
    /// </summary>
    private const long SmallRevisionJump = RevisionClock.RevisionsPerSecond / 10;

    /// <summary>
    /// Chooses the revision that a new history break jumps to. This is normally the current time, converted to a revision by
    /// <see cref="RevisionClock"/>.
    /// </summary>
    /// <remarks>
    /// Writes never push a revision ahead of that clock, so the result exceeds even the revisions that other sites have not replicated yet.
    /// The result should also stay close to the clock. If it ran far ahead, a site that missed this break could choose a lower revision for
    /// the next one.
    /// </remarks>
    /// <param name="knownRevision">The highest known revision. The result is always greater, even if the clock is wrong.</param>
    /// <param name="clockOffset">A number of revisions to add to the clock's value.</param>
    public static long ChooseRevision(long knownRevision, DateTimeOffset now, long clockOffset)
    {
        long clockRevision = RevisionClock.RevisionAt(now) + clockOffset;
        bool followsClock = RevisionClock.IsInRange(now) && knownRevision >= MinTargetRevision
            && knownRevision <= clockRevision + RevisionClock.MaxSkewRevisions;
        return Math.Max(clockRevision, knownRevision + (followsClock ? SmallRevisionJump : RevisionJump));
    }

    /// <summary>Chooses the revision for a break that skips no lost writes, so that <c>highestRevision</c> is known for certain.</summary>
    /// <remarks>
    /// It ignores the clock. Otherwise, a leader site that does not know of its successor would jump above the successor's revisions.
    /// </remarks>
    public static long ChooseNearestRevision(long highestRevision) =>
        highestRevision + (highestRevision >= MinTargetRevision ? SmallRevisionJump : RevisionJump);

    /// <summary>
    /// Whether <c>revision</c> is far enough above <c>knownRevision</c> to indicate a history break between them, rather than ordinary
    /// writes.
    /// </summary>
    public static bool GapImpliesBreak(long knownRevision, long revision) =>
        revision >= MinTargetRevision && revision - SmallRevisionJump >= knownRevision;

    /// <summary>
    /// Returns how long to wait before proposing a history break, at most 0.1 s. The wait lets <c>RevisionClock</c>, which converts the
    /// time to a revision, catch up with the break's revision. Otherwise repeated breaks would run further and further ahead of that clock.
    /// </summary>
    public static TimeSpan GetProposalDelay(long revision, DateTimeOffset now, long clockOffset)
    {
        if (revision - RevisionClock.RevisionAt(now) - clockOffset is > 0 and <= RevisionClock.MaxSkewRevisions + SmallRevisionJump
            and var revisionsAhead)
            return RevisionClock.ToDuration(Math.Min(revisionsAhead, SmallRevisionJump));
        return TimeSpan.Zero;
    }

    /// <summary>
    /// Whether this break skipped the given revision. A client that saw such a revision saw a write that the recovery discarded.
    /// </summary>
    public bool Skips(long revision) => RevisionBeforeBreak < revision && revision < Revision;

    /// <summary>
    /// Whether this or an earlier history break might have skipped the given revision. The exact gap is known only for this break, so the
    /// result is also true for every positive revision below <c>EarlierBreakRevision</c>.
    /// </summary>
    public bool MaySkip(long revision) => Skips(revision) || (revision > 0 && revision < EarlierBreakRevision);

    /// <summary>
    /// Whether this or an earlier break skipped the revision. Null if the changelog does not reach back far enough to tell. The changelog
    /// is read only if the revision is older than the last two breaks.
    /// </summary>
    public bool? HasSkipped(long revision, IChainHashReader changelog)
    {
        if (Skips(revision) || !MaySkip(revision))
            return Skips(revision);
        // The chain hash changes with every revision, but those that a break skipped share the break's hash.
        if (changelog.ReadChainHash(revision) is { Found: true } current && changelog.ReadChainHash(revision + 1) is { Found: true } next)
            return current.Chain == next.Chain;
        return null;
    }
}
