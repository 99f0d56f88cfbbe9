using Google.Protobuf;
using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>Records which table currently serves the reads of a staged table on this node. Immutable.</summary>
/// <param name="Table">The staged table. Clients always see its name and incarnation.</param>
/// <param name="Ring">The table with the content released to this site's ring, or null if this node does not have it yet.</param>
/// <param name="Slot">The ring's slot, which determines the revision numbers that the ring uses.</param>
/// <param name="Planned">The revision at which the release plan was set.</param>
internal sealed record RingChoice(ServedTable Table, ServedTable? Ring, ByteString RingName, int Slot, long Planned)
{
    public ServedTable Source => Ring ?? Table;

    /// <summary>
    /// The revision at which staged releases were turned on for the table. All rings start from this revision, with the same content.
    /// </summary>
    public long Since => Table.Group.Reader.Staging.Since;

    /// <summary>The set of open tables and the staged table's revision for which this choice is valid. Used as a cache key.</summary>
    public (TableSnapshot Tables, long Revision) MadeAt { get; init; }

    /// <summary>True if the revision belongs to this site's ring, but this node does not have the ring's table yet.</summary>
    public bool Awaits(long revision) =>
        Ring is null && Table.Group.Reader.Staging is var own && !own.Owns(revision) && (own with { Slot = Slot }).Owns(revision);

    /// <summary>Whether a revision that a client sent belongs to a ring other than this site's.</summary>
    public bool IsForeign(long revision) => !Source.Group.Reader.Staging.Owns(revision) && !Awaits(revision);

    /// <inheritdoc cref="Staging.Shown"/>
    public long Shown(long revision) => Source.Group.Reader.Staging.Shown(revision);
}
