using System.Collections.Immutable;

namespace Regatta.Core.Changes;

/// <summary>
/// The changes that one command made, as stored in the changelog. The record omits the command's conditions, its reads, and any writes that
/// had no effect.
/// </summary>
/// <param name="Chain">The running hash of the table's history after these changes.</param>
/// <param name="Changes">The changes in execution order. Empty if the command changed nothing.</param>
public sealed record ChangeRecord(ChainHash Chain, ImmutableArray<Change> Changes)
{
    /// <summary>Builds a command that reproduces these changes, for replication to follower sites.</summary>
    public TableCommand ToCommand() => Changes switch
    {
        [] => new DummyCommand(),
        [Change.Put { Lease: 0 } put] => new PutCommand(put.Key, put.Value, WantPrevious: false),
        [Change.Epoch epoch] => new EpochCommand(epoch.NewEpoch, epoch.Incarnation),
        [Change.Break historyBreak] => new BreakCommand(historyBreak.Revision, historyBreak.NewEpoch, historyBreak.Incarnation),
        [Change.Release release, .. var changes] => release.Command with { Operations = [.. changes.Select(ToOperation)] },
        _ => new TxnCommand([], [.. Changes.Select(ToOperation)], []),
    };

    private static TxnOp ToOperation(Change change) => change switch
    {
        Change.Put put => new TxnOp.Put(put.Key, put.Value, WantPrevious: false) { LeaseId = put.Lease, LeaseTtl = put.LeaseTtl },
        Change.Delete delete => new TxnOp.DeleteRange(KeyRange.Single(delete.Key), WantPrevious: false, WantCount: false),
        Change.DeleteRange delete => new TxnOp.DeleteRange(delete.Range, WantPrevious: false, WantCount: false),
        _ => throw new InvalidOperationException($"{change.GetType().Name} has no operation that does the same."),
    };
}

/// <summary>
/// One change that a command made: a put, a delete, a range delete, a change of the leader site or a history break. Its revision is
/// that of its <c>ChangeRecord</c>.
/// </summary>
public closed record Change
{
    /// <param name="CreateRevision">The key's create revision after the put; for a new key, the revision of this change.</param>
    /// <param name="Version">The key's version after the put.</param>
    /// <param name="PrevModRevision">Mod revision of the replaced record; 0 for a new key.</param>
    public sealed record Put(ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, long CreateRevision, long Version, long PrevModRevision)
        : Change
    {
        /// <summary>The id of the key's lease, or 0 if it has none.</summary>
        public long Lease { get; init; }

        /// <summary>The time to live of the key's lease, in seconds.</summary>
        public long LeaseTtl { get; init; }

        public RecordHeader HeaderAt(long revision) => new(CreateRevision, revision, Version) { LeaseId = Lease };
    }

    /// <summary>An existing key was removed by a single-key delete.</summary>
    public sealed record Delete(ReadOnlyMemory<byte> Key, long PrevModRevision) : Change;

    /// <summary>
    /// A non-empty range was deleted. The deleted keys are stored separately, as <c>RemovedKeys</c> of the same revision.
    /// </summary>
    public sealed record DeleteRange(KeyRange Range, long DeletedCount) : Change;

    /// <summary>The leader site changed, which starts a new epoch. This is always the only change in its revision.</summary>
    /// <param name="Incarnation">
    /// Identifies the table whose leader site changed. Any other table that replays this change records it, but keeps its own epoch.
    /// </param>
    public sealed record Epoch(SiteEpoch NewEpoch, Incarnation Incarnation) : Change;

    /// <summary>
    /// A history break made the table's revision jump ahead (see <see cref="BreakCommand"/>). This is always the only change in its
    /// revision.
    /// </summary>
    /// <param name="PreviousRevision">The table's last revision before the jump.</param>
    public sealed record Break(long PreviousRevision, long Revision, SiteEpoch NewEpoch, Incarnation Incarnation) : Change
    {
        /// <summary>Whether a forced promotion made this break in the given table, and kept the given revision.</summary>
        public bool IsPromotionThatKept(long revision, Incarnation table) =>
            NewEpoch.IsForced && Incarnation == table && revision <= PreviousRevision;
    }

    /// <summary>
    /// Marks a revision as written by a <see cref="ReleaseCommand"/>. The command's puts and deletes follow as separate changes.
    /// </summary>
    /// <param name="Command">The command, without its puts and deletes.</param>
    public sealed record Release(ReleaseCommand Command) : Change;
}

/// <summary>
/// Some of the keys that a range delete removed, in key order. The changelog splits a long list of keys into several such parts.
/// </summary>
/// <param name="ChangeIndex">Index of the range delete among the changes of its revision, from 0.</param>
public sealed record RemovedKeys(int ChangeIndex, ImmutableArray<RemovedKey> Keys);

public readonly record struct RemovedKey(ReadOnlyMemory<byte> Key, long PrevModRevision);
