using System.Collections.Immutable;

namespace Regatta.Core;

/// <summary>
/// Changes the keys and metadata records of a staged table, or of a ring's copy of it, in one revision. This is the only way to write to
/// such tables. The command applies only if this is the leader site and the table is at revision <paramref name="BaseRevision"/>, so a late
/// or duplicate command is harmless.
/// </summary>
/// <remarks>
/// The command that turns staged releases on (<c>Staging.StagedSinceRevision == Revision</c>) ignores <paramref name="BaseRevision"/>,
/// because clients might still be writing. It is skipped if the table has already reached the command's revision, or has leases.
/// </remarks>
/// <param name="NewRevision">The table's revision after the command.</param>
/// <param name="Staging">The table's role in staged releases from this revision on.</param>
public sealed record ReleaseCommand(Incarnation Incarnation, long BaseRevision, long NewRevision, StagedRevisionScheme Staging)
    : TableCommand
{
    public ImmutableArray<HiddenRecord> HiddenRecords { get; init; } = [];

    public ImmutableArray<TxnOp> Operations { get; init; } = [];

    /// <summary>
    /// Whether this command reverts an aborted release. If so, earlier revisions count as compacted, so that no watch replays that release.
    /// </summary>
    public bool RevertsAbortedRelease { get; init; }

    /// <summary>
    /// The new site epoch, if the leader site changes at this revision. It is ignored unless it is later than the table's epoch. Staged
    /// tables use this property instead of an <c>EpochCommand</c>.
    /// </summary>
    public SiteEpoch NewEpoch { get; init; }
}

/// <summary>A metadata record that is replicated and backed up with its table, but is stored outside the table's key space.</summary>
/// <param name="Id">The record's id, which must not be negative.</param>
/// <param name="Value">An empty value deletes the record.</param>
public readonly record struct HiddenRecord(long Id, ReadOnlyMemory<byte> Value);
