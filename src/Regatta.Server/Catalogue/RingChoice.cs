using Google.Protobuf;
using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>The table that serves the readers of a staged table on this node, at one moment. Immutable.</summary>
/// <param name="Table">The staged table. Clients always see its name and incarnation.</param>
/// <param name="Ring">This site's ring; null until this node has it.</param>
/// <param name="Slot">The slot of that ring.</param>
/// <param name="Planned">The revision of the plan.</param>
internal sealed record RingChoice(ServedTable Table, ServedTable? Ring, ByteString RingName, int Slot, long Planned)
{
    public ServedTable Source => Ring ?? Table;

    /// <summary>While the staged table is at this revision, all its rings show the same content and the same revision.</summary>
    public long Since => Table.Group.Reader.Staging.Since;

    /// <summary>The choice holds for this set of tables and this revision of the staged table.</summary>
    public (TableSnapshot Tables, long Revision) MadeAt { get; init; }

    /// <summary>Whether a revision belongs to this site's ring, which this node does not have yet.</summary>
    public bool Awaits(long revision) =>
        Ring is null && Table.Group.Reader.Staging is var own && !own.Owns(revision) && (own with { Slot = Slot }).Owns(revision);

    /// <summary>Whether a client must have got a revision from another ring.</summary>
    public bool IsForeign(long revision) => !Source.Group.Reader.Staging.Owns(revision) && !Awaits(revision);

    /// <inheritdoc cref="Staging.Shown"/>
    public long Shown(long revision) => Source.Group.Reader.Staging.Shown(revision);
}
