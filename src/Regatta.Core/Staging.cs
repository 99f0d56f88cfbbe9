namespace Regatta.Core;

/// <summary>
/// The revision numbers of a staged table or one of its rings. Readers use one name for all these tables, so each takes its own numbers:
/// those that leave the remainder <c>2 * Slot</c> when divided by <see cref="Stride"/>. All fields are 0 for an ordinary table.
/// </summary>
/// <remarks>See docs/design/decisions/0050.</remarks>
/// <param name="Slot">0 for the staged table itself, 1 to 31 for a ring.</param>
/// <param name="Since">The revision that staged the table.</param>
/// <param name="Fork">For a ring, the revision of the staged table that it was copied from. They have the same history up to there.</param>
public readonly record struct Staging(int Slot, long Since, long Fork)
{
    public const int Stride = 64;

    /// <summary>The table accepts no writes from clients, only <see cref="ReleaseCommand"/>.</summary>
    public bool IsStaged => Since > 0;

    public bool IsRing => Slot > 0;

    /// <summary>The lowest revision of this slot above <paramref name="revision"/>.</summary>
    public long After(long revision) => revision + Stride - ((revision + Stride - (2 * Slot)) % Stride);

    /// <summary>False if this table never had the revision and never will, so a client must have it from another ring.</summary>
    public bool Owns(long revision) => !IsStaged || revision < Since || revision % Stride == (revision <= Fork ? 0 : 2 * Slot);

    /// <summary>Clients watch from the revision that they have, or from the next one.</summary>
    public bool CanWatchFrom(long revision) => Owns(revision) || Owns(revision - 1);

    /// <summary>
    /// The number under which readers of the staged table see a revision. A ring's first revision changes no key, so they see
    /// <see cref="Fork"/> instead, and cannot tell which nodes have the new ring already.
    /// </summary>
    public long Shown(long revision) => IsRing && revision == After(Fork) ? Fork : revision;

    /// <summary>The reverse of <see cref="Shown"/>.</summary>
    public long Stored(long revision) => IsRing && revision == Fork ? After(Fork) : revision;
}
