using System.Collections.Immutable;

namespace Regatta.Core;

/// <summary>
/// Changes keys and hidden records in one revision. This is the only way to write to a table that uses staged releases, or to its rings. It
/// is skipped unless this is the leader site and the table is at revision <paramref name="Before"/>, so a late or duplicate command is
/// harmless.
/// </summary>
/// <remarks>
/// The command that turns staged releases on (<c>Staging.Since == Revision</c>) ignores <paramref name="Before"/>, because clients might
/// still be writing. It is skipped if the table has already reached the command's revision, or has leases.
/// </remarks>
/// <param name="Incarnation">Identifies the table that the command applies to.</param>
/// <param name="Revision">The table's revision after the command.</param>
/// <param name="Staging">The table's staging from this revision on.</param>
public sealed record ReleaseCommand(Incarnation Incarnation, long Before, long Revision, Staging Staging) : TableCommand
{
    public ImmutableArray<HiddenRecord> Records { get; init; } = [];

    /// <summary>Puts and deletes.</summary>
    public ImmutableArray<TxnOp> Operations { get; init; } = [];

    /// <summary>
    /// Whether this command reverts an aborted release. If so, earlier revisions count as compacted, so that no watch replays that release.
    /// </summary>
    public bool Retracts { get; init; }

    /// <summary>
    /// The site epoch (the period of one leader site) that begins at this revision. Ignored unless it is later than the table's epoch.
    /// Staged tables record epochs this way instead of with an <c>EpochCommand</c>.
    /// </summary>
    public SiteEpoch Epoch { get; init; }
}

/// <summary>A record that is replicated and backed up with its table, but is not one of its keys.</summary>
/// <param name="Id">0 or more.</param>
/// <param name="Value">Empty: the record is deleted.</param>
public readonly record struct HiddenRecord(long Id, ReadOnlyMemory<byte> Value);
