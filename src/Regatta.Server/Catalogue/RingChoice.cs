using Google.Protobuf;
using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>The table that serves the readers of a staged table on this node, at one moment. Immutable.</summary>
/// <param name="Table">The staged table. Clients always see its name and incarnation.</param>
/// <param name="Ring">This site's ring; null until this node has it.</param>
/// <param name="Slot">The ring's slot, which determines the revision numbers that the ring uses.</param>
/// <param name="Planned">The revision of the plan.</param>
internal sealed record RingChoice(ServedTable Table, ServedTable? Ring, ByteString RingName, int Slot, long Planned)
{
    public ServedTable Source => Ring ?? Table;

    /// <summary>
    /// The revision at which the table became staged. Until the table moves past it, all rings show the same content and revision.
    /// </summary>
    public long Since => Table.Group.Reader.Staging.Since;

    /// <summary>The set of open tables and the staged table's revision for which this choice is valid. Used as a cache key.</summary>
    public (TableSnapshot Tables, long Revision) MadeAt { get; init; }

    /// <summary>Whether a revision belongs to this site's ring, which this node does not have yet.</summary>
    public bool Awaits(long revision) =>
        Ring is null && Table.Group.Reader.Staging is var own && !own.Owns(revision) && (own with { Slot = Slot }).Owns(revision);

    /// <summary>Whether a revision that a client sent belongs to a different ring (group of sites) than this site's.</summary>
    public bool IsForeign(long revision) => !Source.Group.Reader.Staging.Owns(revision) && !Awaits(revision);

    /// <inheritdoc cref="Staging.Shown"/>
    public long Shown(long revision) => Source.Group.Reader.Staging.Shown(revision);
}
