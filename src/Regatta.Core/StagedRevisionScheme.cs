namespace Regatta.Core;

/// <summary>
/// Determines which revision numbers a staged table, or a ring's copy of it, may use. Each ring reads its own copy, but clients see all
/// copies under one name, so their revisions must not collide. Each copy therefore uses only the revisions that equal <c>2 * RingSlot</c>
/// modulo <see cref="RevisionStride"/>. All fields are 0 for an ordinary table.
/// </summary>
/// <remarks>See docs/design/releases.md#revisions-of-rings.</remarks>
/// <param name="RingSlot">Identifies the copy: 0 for the staged table itself, and 1 to 31 for a ring's copy.</param>
/// <param name="StagedSinceRevision">The revision at which staged releases were turned on.</param>
/// <param name="RingForkRevision">
/// For a ring's copy, the revision at which it was copied from the staged table. The two share their history up to that revision.
/// </param>
public readonly record struct StagedRevisionScheme(int RingSlot, long StagedSinceRevision, long RingForkRevision)
{
    public const int RevisionStride = 64;

    /// <summary>
    /// Whether staged releases are turned on. If so, clients cannot write to the table directly, and only a <see cref="ReleaseCommand"/>
    /// can change its keys.
    /// </summary>
    public bool IsStaged => StagedSinceRevision > 0;

    public bool IsRingCopy => RingSlot > 0;

    public long NextRevision(long revision) => revision + RevisionStride - ((revision + RevisionStride - (2 * RingSlot)) % RevisionStride);

    /// <summary>
    /// Whether the given revision number belongs to this table. Each ring's copy of a staged table uses different numbers, so false means
    /// that the revision came from another copy.
    /// </summary>
    public bool OwnsRevision(long revision) =>
        !IsStaged || revision < StagedSinceRevision || revision % RevisionStride == (revision <= RingForkRevision ? 0 : 2 * RingSlot);

    /// <summary>
    /// Whether a watch can start at the given revision. A client that last saw revision R starts at R or R + 1. R must come from this copy
    /// of the table, not from another ring's copy.
    /// </summary>
    public bool CanWatchFrom(long revision) => OwnsRevision(revision) || OwnsRevision(revision - 1);

    /// <summary>Converts a stored revision to the one that clients see.</summary>
    /// <remarks>
    /// The two differ in only one case. A ring's copy of a staged table begins with an extra revision that changes no key. Clients instead
    /// see <see cref="RingForkRevision"/>, the revision that was copied, so they get the same number whether or not their node has the copy
    /// yet.
    /// </remarks>
    public long ToClientRevision(long revision) => IsRingCopy && revision == NextRevision(RingForkRevision) ? RingForkRevision : revision;

    /// <summary>The inverse of <see cref="ToClientRevision"/>, which explains when the two differ.</summary>
    public long ToStoredRevision(long revision) => IsRingCopy && revision == RingForkRevision ? NextRevision(RingForkRevision) : revision;
}
