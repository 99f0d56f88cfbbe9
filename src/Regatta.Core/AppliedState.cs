namespace Regatta.Core;

/// <summary>
/// How far a table has applied its Raft log: index, term, revision and hash of its history. Stored atomically with the data that it
/// describes, so a crash can lose the last entries but never leaves the two inconsistent.
/// </summary>
/// <param name="Index">Raft index of the last entry applied; 0 before the first.</param>
/// <param name="Term">Raft term of that entry.</param>
/// <param name="Revision">Table revision of the last command applied; 0 before the first.</param>
/// <param name="Incarnation">The table's incarnation (its identity, which changes when it is deleted and created again).</param>
/// <param name="Chain">The chain hash (running hash of the table's history) at <paramref name="Revision"/>.</param>
public readonly record struct AppliedState(long Index, long Term, long Revision, Incarnation Incarnation, ChainHash Chain)
{
    /// <summary>
    /// The site epoch (which site accepts writes) at <see cref="Revision"/>. <c>Equals</c> ignores it, because it follows from the history.
    /// </summary>
    public SiteEpoch Epoch { get; init; }

    /// <summary>
    /// The oldest readable revision (see <see cref="CompactCommand"/>), or 0 if the table was never compacted. <c>Equals</c> ignores it,
    /// because it can change without a new revision.
    /// </summary>
    public long Compacted { get; init; }

    /// <summary>
    /// The latest history break (revision jump after a recovery). <c>Equals</c> ignores it, because it follows from the history.
    /// </summary>
    public HistoryBreak Break { get; init; }

    /// <summary>
    /// The table's role in staged releases, set by the last <see cref="ReleaseCommand"/>. <c>Equals</c> ignores it, because it follows from
    /// the history.
    /// </summary>
    public Staging Staging { get; init; }

    /// <summary>
    /// Whether a <see cref="RetireCommand"/> has announced that the table is about to be deleted or replaced. <c>Equals</c> ignores it,
    /// because it can change without a new revision.
    /// </summary>
    public bool IsRetiring { get; init; }

    public bool Equals(AppliedState other) =>
        (Index, Term, Revision, Incarnation, Chain) == (other.Index, other.Term, other.Revision, other.Incarnation, other.Chain);

    public override int GetHashCode() => HashCode.Combine(Index, Term, Revision, Incarnation, Chain);
}
