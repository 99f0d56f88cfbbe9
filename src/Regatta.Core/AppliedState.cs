namespace Regatta.Core;

/// <summary>
/// Records how far a table has applied its Raft log. It is written atomically with the table's data, so the two always match, even if a
/// crash loses the latest writes.
/// </summary>
/// <param name="Index">Raft index of the last entry applied; 0 before the first.</param>
/// <param name="Revision">Table revision of the last command applied; 0 before the first.</param>
/// <param name="Incarnation">The table's identity, which changes if the table is deleted and recreated.</param>
/// <param name="Chain">The running hash of the table's history at <paramref name="Revision"/>.</param>
public readonly record struct AppliedState(long Index, long Term, long Revision, Incarnation Incarnation, ChainHash Chain)
{
    /// <summary>
    /// The epoch at <see cref="Revision"/>, which identifies the leader site. <c>Equals</c> does not need to compare it, because the
    /// <c>Chain</c> hash already covers it.
    /// </summary>
    public SiteEpoch Epoch { get; init; }

    /// <summary>
    /// The oldest readable revision (see <see cref="CompactCommand"/>), or 0 if the table was never compacted. <c>Equals</c> ignores it,
    /// because it can change without a new revision.
    /// </summary>
    public long Compacted { get; init; }

    /// <summary>
    /// The table's latest history break. <c>Equals</c> does not need to compare it, because the <c>Chain</c> hash already covers it.
    /// </summary>
    public HistoryBreak Break { get; init; }

    /// <summary>
    /// Says whether this is an ordinary table, a staged table, or a ring's copy of a staged table. Set by the last
    /// <see cref="ReleaseCommand"/>. <c>Equals</c> does not need to compare it, because the <c>Chain</c> hash already covers it.
    /// </summary>
    public StagedRevisionScheme Staging { get; init; }

    /// <summary>
    /// Whether a <see cref="MarkRetiringCommand"/> has announced that the table is about to be deleted or replaced. <c>Equals</c> ignores
    /// it, because it can change without a new revision.
    /// </summary>
    public bool IsPendingDeleteOrReplace { get; init; }

    /// <summary>
    /// If this copy began as the table's content without its history, the revision of that content. Otherwise 0. Only the installation of
    /// a snapshot changes it, and <c>Equals</c> ignores it.
    /// </summary>
    public long HistoryOmittedThrough { get; init; }

    /// <summary>The storage version that a build needs to read this copy of the table. <c>Equals</c> ignores it.</summary>
    public int FormatVersion { get => Math.Max(field, StorageVersion.Oldest); init; }

    /// <inheritdoc cref="LeaseClock.ScopeOf"/>
    public long GetLeaseScope() => LeaseClock.ScopeOf(Incarnation, Epoch, Break);

    /// <summary>Whether this copy has a later epoch or revision than the other one, or the same with less history omitted.</summary>
    public bool Supersedes(in AppliedState other) =>
        (Epoch, Revision, -HistoryOmittedThrough).CompareTo((other.Epoch, other.Revision, -other.HistoryOmittedThrough)) > 0;

    public bool Equals(AppliedState other) =>
        (Index, Term, Revision, Incarnation, Chain) == (other.Index, other.Term, other.Revision, other.Incarnation, other.Chain);

    public override int GetHashCode() => HashCode.Combine(Index, Term, Revision, Incarnation, Chain);
}
