using Google.Protobuf;
using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>Records which table currently serves the reads of a staged table on this node. Immutable.</summary>
/// <param name="Table">The staged table. Clients see this table's name and incarnation, whichever table serves the read.</param>
/// <param name="Ring">
/// The table with the content released to this site's ring, or null if it has not been replicated to this node yet.
/// </param>
/// <param name="Slot">
/// The number assigned to the ring, from 1 to 31. Rings use disjoint sets of revision numbers, and this number selects the set.
/// </param>
/// <param name="Planned">The revision at which the release plan was set.</param>
internal sealed record RingChoice(ServedTable Table, ServedTable? Ring, ByteString RingName, int Slot, long Planned)
{
    public ServedTable Source => Ring ?? Table;

    /// <summary>
    /// The revision at which staged releases were turned on for the table. All rings start from this revision, with the same content.
    /// </summary>
    public long Since => Table.Group.Reader.Staging.Since;

    /// <summary>
    /// The node's open tables and the staged table's revision when this object was created. If either changes, the cached object is out of
    /// date.
    /// </summary>
    public (TableSnapshot Tables, long Revision) MadeAt { get; init; }

    /// <summary>
    /// Whether the revision belongs to this site's ring, but the ring's content has not been replicated to this node yet. Each ring uses
    /// its own revision numbers, so the number identifies the ring.
    /// </summary>
    public bool Awaits(long revision) =>
        Ring is null && Table.Group.Reader.Staging is var own && !own.Owns(revision) && (own with { Slot = Slot }).Owns(revision);

    /// <summary>
    /// Whether a client's revision comes from a ring other than this site's. Each ring uses its own revision numbers, so the number
    /// identifies the ring.
    /// </summary>
    public bool IsForeign(long revision) => !Source.Group.Reader.Staging.Owns(revision) && !Awaits(revision);

    /// <inheritdoc cref="Staging.Shown"/>
    public long Shown(long revision) => Source.Group.Reader.Staging.Shown(revision);
}
