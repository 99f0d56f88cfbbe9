using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Features.Releases.Redirects;

/// <summary>Redirects the reads of a staged table to the table with the content released to this site's ring. Immutable.</summary>
/// <param name="RevisionSlot">
/// The number assigned to the ring, from 1 to 31. Rings use disjoint sets of revision numbers, and this number selects the set.
/// </param>
/// <param name="PlanRevision">The revision at which the release plan was set.</param>
internal sealed record RingRedirect(ServedTable Table, ServedTable? Target, ByteString TargetName, int RevisionSlot, long PlanRevision)
    : ReadRedirect(Table, Target, TargetName)
{
    /// <summary>
    /// This error causes the read to be retried. It is the only read error of kind Aborted, so a follower site can also recognize it in a
    /// reply from the leader site.
    /// </summary>
    public static readonly ServerError RingNotReadyError = new(
        ErrorKind.Aborted,
        "the table uses staged releases, and this node does not yet have the latest data released to its site's ring; try again");

    /// <summary>The open tables and the staged table's revision. If either changes, this object is out of date.</summary>
    public (ServedTableSet Tables, long Revision) CacheKey { get; init; }

    public override string ForeignOrigin => "another ring, and this site may serve a different release";

    /// <summary>All rings start from the revision at which staged releases were turned on, with the same content.</summary>
    private bool HasChangedSinceStaging => Table.Group.Reader.Revision != Table.Group.Reader.RevisionScheme.StagedSinceRevision;

    /// <summary>Whether the read must see the ring's latest release, rather than any that the ring has had.</summary>
    public static bool NeedsLatest(Query query, in FreshnessRequirement requirement) =>
        query.ReportsLatestRevision && (requirement.Consistency != ReadConsistency.Local || requirement.MaxStalenessMs > 0);

    /// <remarks>Each ring uses its own revision numbers, so the number identifies the ring.</remarks>
    public override bool IsAwaitingTarget(long revision)
    {
        if (Target is not null)
            return false;
        StagedRevisionScheme staging = Table.Group.Reader.RevisionScheme;
        return !staging.OwnsRevision(revision) && (staging with { RingSlot = RevisionSlot }).OwnsRevision(revision);
    }

    public override bool IsForeignRevision(long revision) =>
        !Source.Group.Reader.RevisionScheme.OwnsRevision(revision) && !IsAwaitingTarget(revision);

    /// <inheritdoc cref="StagedRevisionScheme.ToClientRevision"/>
    public override long ToClientRevision(long revision) => Source.Group.Reader.RevisionScheme.ToClientRevision(revision);

    /// <exception cref="ServerException">
    /// The client asked for another ring's revision, or the staged table itself was chosen although the read needs a ring's copy of it.
    /// </exception>
    public override void ThrowIfCannotServe(Call call, Query query, in FreshnessRequirement requirement)
    {
        if (IsForeignRevision(query.Revision) && !call.IsFromSite)
            throw ServerError.OtherRing(query.Revision).ToException();
        if (Target is not null)
            return;

        long minRevision = Math.Max(requirement.MinRevision, query.Revision);
        bool needsRingRevision = IsAwaitingTarget(minRevision) || (call.IsFromSite && IsForeignRevision(minRevision));
        if (needsRingRevision)
            throw RingNotReadyError.ToException();
        if (NeedsLatest(query, requirement) && HasChangedSinceStaging)
            throw RingNotReadyError.ToException();
    }

    public override ReadResult ToClientResult(in ReadResult result)
    {
        long revision = ToClientRevision(result.Header.Revision);
        ReplyHeader header = Table.Header(revision);
        TxnResult? txn = result.Txn;
        if (txn is not null && txn.Revision != revision)
            txn = txn with { Revision = revision };
        return result with
        {
            // A result from the leader site can be from a later epoch than this node's table.
            Header = header with { ForcedEpoch = Math.Max(header.ForcedEpoch, result.Header.ForcedEpoch) },
            Txn = txn,
            Origin = ToClientOrigin(result.Origin),
        };
    }

    /// <summary>
    /// Marks a read's staleness as unknown if the result might not be what this site's ring should see. That is the case if the read was
    /// not redirected to the ring's own table, and the staged table has changed since staging began.
    /// </summary>
    public override ReadOrigin ToClientOrigin(ReadOrigin origin)
    {
        if (Target is null && HasChangedSinceStaging)
            return origin with { Staleness = null };
        return origin;
    }
}
