namespace Regatta.Core;

/// <summary>
/// Determines which revision numbers a staged table, or a ring's copy of it, may use. Each ring reads its own copy, but clients see all
/// copies under one name, so their revisions must not collide. Each copy therefore uses only the revisions that equal <c>2 * Slot</c>
/// modulo <see cref="Stride"/>. All fields are 0 for an ordinary table.
/// </summary>
/// <remarks>See docs/design/decisions/0050.</remarks>
/// <param name="Slot">Identifies the copy: 0 for the staged table itself, and 1 to 31 for a ring's copy.</param>
/// <param name="Since">The revision at which staged releases were turned on.</param>
/// <param name="Fork">
/// For a ring's copy, the revision at which it was copied from the staged table. The two share their history up to that revision.
/// </param>
public readonly record struct Staging(int Slot, long Since, long Fork)
{
    public const int Stride = 64;

    /// <summary>
    /// Whether staged releases are turned on. If so, clients cannot write to the table directly, and only a <see cref="ReleaseCommand"/>
    /// can change its keys.
    /// </summary>
    public bool IsStaged => Since > 0;

    public bool IsRing => Slot > 0;

    /// <summary>
    /// Returns the next revision after <paramref name="revision"/> that this table may use. A staged table and its rings' copies each use
    /// different revision numbers.
    /// </summary>
    public long After(long revision) => revision + Stride - ((revision + Stride - (2 * Slot)) % Stride);

    /// <summary>
    /// Whether the given revision number belongs to this table. Each ring's copy of a staged table uses different numbers, so false means
    /// that the revision came from another copy.
    /// </summary>
    public bool Owns(long revision) => !IsStaged || revision < Since || revision % Stride == (revision <= Fork ? 0 : 2 * Slot);

    /// <summary>
    /// Whether a watch can start at the given revision. A client that last saw revision R starts at R or R + 1. R must come from this copy
    /// of the table, not from another ring's copy.
    /// </summary>
    public bool CanWatchFrom(long revision) => Owns(revision) || Owns(revision - 1);

    /// <summary>Converts a stored revision to the one that clients see.</summary>
    /// <remarks>
    /// The two differ in only one case. A ring's copy of a staged table begins with an extra revision that changes no key. Clients instead
    /// see <see cref="Fork"/>, the revision that was copied, so they get the same number whether or not their node has the copy yet.
    /// </remarks>
    public long Shown(long revision) => IsRing && revision == After(Fork) ? Fork : revision;

    /// <summary>
    /// Converts a revision that a client sees to the stored revision. This is the inverse of <see cref="Shown"/>, which explains when the
    /// two differ.
    /// </summary>
    public long Stored(long revision) => IsRing && revision == Fork ? After(Fork) : revision;
}
