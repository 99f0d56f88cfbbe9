using Google.Protobuf;
using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>Records which table currently serves the reads of a staged table on this node. Immutable.</summary>
/// <param name="Table">The staged table. Clients see this table's name and incarnation, whichever table serves the read.</param>
/// <param name="RingTable">
/// The table with the content released to this site's ring, or null if it has not been replicated to this node yet.
/// </param>
/// <param name="RevisionSlot">
/// The number assigned to the ring, from 1 to 31. Rings use disjoint sets of revision numbers, and this number selects the set.
/// </param>
/// <param name="PlanRevision">The revision at which the release plan was set.</param>
internal sealed record StagedReadSource(
    ServedTable Table, ServedTable? RingTable, ByteString RingTableName, int RevisionSlot, long PlanRevision)
{
    public ServedTable Source => RingTable ?? Table;

    /// <summary>
    /// The revision at which staged releases were turned on for the table. All rings start from this revision, with the same content.
    /// </summary>
    public long StagedSinceRevision => Table.Group.Reader.RevisionScheme.StagedSinceRevision;

    /// <summary>The open tables and the staged table's revision. If either changes, this object is out of date.</summary>
    public (ServedTableSet Tables, long Revision) CacheKey { get; init; }

    /// <summary>
    /// Whether the revision belongs to this site's ring, but the ring's content has not been replicated to this node yet. Each ring uses
    /// its own revision numbers, so the number identifies the ring.
    /// </summary>
    public bool IsAwaitingRing(long revision)
    {
        if (RingTable is not null)
            return false;
        StagedRevisionScheme staging = Table.Group.Reader.RevisionScheme;
        return !staging.OwnsRevision(revision) && (staging with { RingSlot = RevisionSlot }).OwnsRevision(revision);
    }

    public bool IsFromOtherRing(long revision) => !Source.Group.Reader.RevisionScheme.OwnsRevision(revision) && !IsAwaitingRing(revision);

    /// <inheritdoc cref="StagedRevisionScheme.ToClientRevision"/>
    public long ToClientRevision(long revision) => Source.Group.Reader.RevisionScheme.ToClientRevision(revision);
}
