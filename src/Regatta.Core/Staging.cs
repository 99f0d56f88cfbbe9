namespace Regatta.Core;

/// <summary>
/// Assigns revision numbers to a staged table and to the copy of it that each ring reads. Clients see all these copies under one name, so
/// their revisions must not collide. Each copy therefore uses only revisions equal to <c>2 * Slot</c> modulo <see cref="Stride"/>. All
/// fields are 0 for an ordinary table.
/// </summary>
/// <remarks>See docs/design/decisions/0050.</remarks>
/// <param name="Slot">0 for the staged table itself, 1 to 31 for a ring.</param>
/// <param name="Since">The revision at which staged releases were turned on.</param>
/// <param name="Fork">
/// For a ring's copy, the revision at which it was copied from the staged table. The two share their history up to that revision.
/// </param>
public readonly record struct Staging(int Slot, long Since, long Fork)
{
    public const int Stride = 64;

    /// <summary>The table accepts no writes from clients, only <see cref="ReleaseCommand"/>.</summary>
    public bool IsStaged => Since > 0;

    public bool IsRing => Slot > 0;

    /// <summary>The lowest revision number above <paramref name="revision"/> that is reserved for this table.</summary>
    public long After(long revision) => revision + Stride - ((revision + Stride - (2 * Slot)) % Stride);

    /// <summary>
    /// Whether the revision number belongs to this table. If not, a client that presents it got it from another ring's copy of the table.
    /// </summary>
    public bool Owns(long revision) => !IsStaged || revision < Since || revision % Stride == (revision <= Fork ? 0 : 2 * Slot);

    /// <summary>
    /// Whether a watch can start at the revision. Clients pass either a revision that they saw in this table, or that revision plus 1.
    /// </summary>
    public bool CanWatchFrom(long revision) => Owns(revision) || Owns(revision - 1);

    /// <summary>
    /// Converts a stored revision to the one that clients see. They differ only for the first revision of a ring's copy of the table, which
    /// changes no key and is reported as <see cref="Fork"/>. This way, clients see the same revision whether or not their node has the copy
    /// yet.
    /// </summary>
    public long Shown(long revision) => IsRing && revision == After(Fork) ? Fork : revision;

    /// <summary>Converts a revision that a client sees to the stored revision. The inverse of <see cref="Shown"/>.</summary>
    public long Stored(long revision) => IsRing && revision == Fork ? After(Fork) : revision;
}
