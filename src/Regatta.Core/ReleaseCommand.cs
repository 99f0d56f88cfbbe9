using System.Collections.Immutable;

namespace Regatta.Core;

/// <summary>
/// The only write to a staged table or a ring: changes keys and hidden records in one revision. Skipped unless this site leads and the
/// table is at revision <paramref name="Before"/>, so it may arrive late or twice.
/// </summary>
/// <remarks>
/// The command that stages a table (<c>Staging.Since == Revision</c>) ignores <paramref name="Before"/>, because clients may still be
/// writing. It is skipped if the table has reached its revision or has leases.
/// </remarks>
/// <param name="Incarnation">The table that it applies to.</param>
/// <param name="Revision">The revision that it takes.</param>
/// <param name="Staging">The table's staging from this revision on.</param>
public sealed record ReleaseCommand(Incarnation Incarnation, long Before, long Revision, Staging Staging) : TableCommand
{
    public ImmutableArray<HiddenRecord> Records { get; init; } = [];

    /// <summary>Puts and deletes.</summary>
    public ImmutableArray<TxnOp> Operations { get; init; } = [];

    /// <summary>It takes back an aborted release. Earlier revisions count as compacted, so that no watch replays that release.</summary>
    public bool Retracts { get; init; }

    /// <summary>Begins with this revision, if it is later than the table's. This is how staged tables record an epoch.</summary>
    public SiteEpoch Epoch { get; init; }
}

/// <summary>A record that is replicated and backed up with its table, but is not one of its keys.</summary>
/// <param name="Id">0 or more.</param>
/// <param name="Value">Empty: the record is deleted.</param>
public readonly record struct HiddenRecord(long Id, ReadOnlyMemory<byte> Value);
