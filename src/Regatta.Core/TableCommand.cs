using System.Collections.Immutable;
using System.Diagnostics;

namespace Regatta.Core;

/// <summary>
/// A write request, as stored in a table's Raft log. As a rule, each applied command gets exactly one table revision, even if it changes
/// nothing. Limits are checked before a command is proposed, never when it is applied.
/// </summary>
/// <remarks>
/// Exceptions to that rule: <see cref="ReplicatedBatch"/> contains several commands. <see cref="InstallCommand"/> replaces the state.
/// <see cref="BreakCommand"/> and <see cref="ReleaseCommand"/> jump to a later revision.
/// Transactions of etcd's API (<see cref="TxnCommand.IsEtcd"/>) and <c>RevokeLeaseCommand</c> take a revision only if they change a key.
/// <see cref="CompactCommand"/>, <see cref="GrantLeaseCommand"/>, <see cref="RetireCommand"/> and commands that are skipped because another
/// site leads take none.
/// </remarks>
public abstract record TableCommand
{
    /// <summary>Who issued this command, and when. Null if unknown.</summary>
    public CommandOrigin? Origin { get; init; }
}

/// <summary>Who made a write, when and why, for the table's history. Never influences the state.</summary>
/// <param name="Author">The client's name, without a NUL character; empty if the client is anonymous.</param>
/// <param name="Time">Unix time in milliseconds, by the clock of the node that accepted the write at the leader site.</param>
public sealed record CommandOrigin(string Author, long Time)
{
    /// <summary>The client's description of the change, like a commit message; empty if there is none.</summary>
    public string Message { get; init; } = "";

    /// <summary>The client's trace, which other sites continue; null: there is none. Not kept in the changelog.</summary>
    public ActivityContext? Trace { get; init; }
}

/// <summary>Sets one key.</summary>
/// <param name="WantPrevious">Return the replaced record, if any.</param>
public sealed record PutCommand(ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, bool WantPrevious) : TableCommand;

/// <summary>Deletes every key of a range.</summary>
/// <param name="WantPrevious">Return all deleted records, in key order.</param>
/// <param name="WantCount">Return the number of deleted keys (also returned if <paramref name="WantPrevious"/> is set).</param>
public sealed record DeleteRangeCommand(KeyRange Range, bool WantPrevious, bool WantCount) : TableCommand;

/// <summary>
/// If all compares hold, executes <paramref name="Success"/>, otherwise <paramref name="Failure"/>. Each operation sees the earlier ones.
/// </summary>
public sealed record TxnCommand(ImmutableArray<Compare> Compares, ImmutableArray<TxnOp> Success, ImmutableArray<TxnOp> Failure)
    : TableCommand
{
    /// <summary>
    /// Whether the transaction follows etcd's rules. It then takes a revision only if it changes a key, and can be refused when applied
    /// (see <see cref="TxnRefusal"/>). Its compares, including nested ones, see the state before the transaction and treat an empty range
    /// as a missing key.
    /// </summary>
    public bool IsEtcd { get; init; }

    /// <summary>Whether neither branch writes. Such a transaction needs no Raft entry and takes no revision.</summary>
    public bool IsReadOnly => Success.All(IsRead) && Failure.All(IsRead);

    /// <summary>The operations of both branches, with those of inner transactions.</summary>
    public IEnumerable<TxnOp> Operations =>
        Success.Concat(Failure).SelectMany(static op => op is TxnOp.Txn inner ? inner.Command.Operations : [op]);

    /// <summary>The compares, with those of inner transactions.</summary>
    public IEnumerable<Compare> AllCompares =>
        Compares.Concat(Success.Concat(Failure).OfType<TxnOp.Txn>().SelectMany(static inner => inner.Command.AllCompares));

    private static bool IsRead(TxnOp op) => op is TxnOp.Range or TxnOp.Select;
}

/// <summary>
/// A no-op that takes a revision. Follower sites receive it for a command that changed nothing, so that their revisions match.
/// </summary>
public sealed record DummyCommand : TableCommand;

/// <summary>
/// Compaction as in etcd: from now on all sites refuse reads before this revision. Takes no revision. Each node frees the disk space on its
/// own.
/// </summary>
public sealed record CompactCommand(long Revision) : TableCommand;

/// <summary>
/// Warns this site's nodes that the table is about to be deleted or replaced. It only sets a flag: it takes no revision, and later commands
/// are still applied as usual.
/// </summary>
public sealed record RetireCommand : TableCommand;

/// <summary>Grants a lease: keys that are put with it are deleted when it ends. Takes no revision.</summary>
/// <param name="Id">The lease's id: not 0, and not in use.</param>
/// <param name="Ttl">Time to live unless the lease is renewed, in seconds.</param>
public sealed record GrantLeaseCommand(long Id, long Ttl) : TableCommand;

/// <summary>Revokes a lease and deletes its keys. Takes a revision only if the lease has keys.</summary>
/// <param name="Term">
/// Revoke only if this command's Raft entry has this term, because a leader of another term may have renewed the lease. 0: no condition.
/// </param>
/// <param name="Granted">
/// Revoke only if the Raft entry with this index granted the lease, because a client may have reused the id. 0: no condition.
/// </param>
public sealed record RevokeLeaseCommand(long Id, long Term, long Granted) : TableCommand;

/// <summary>
/// Changes the table's leader site by starting a new site epoch (the period in which one site leads): from this command's revision on, only
/// that site accepts writes. Skipped if the table is already in that epoch or a later one.
/// </summary>
/// <param name="Incarnation">
/// Identifies the table that the command applies to, so that a copy of a table ignores the epochs of the original.
/// </param>
public sealed record EpochCommand(SiteEpoch Epoch, Incarnation Incarnation) : TableCommand;

/// <summary>
/// Creates a <see cref="HistoryBreak"/>: the table jumps to the given revision, earlier revisions count as compacted, and existing leases
/// can no longer be renewed. Applied only if the revision is above the table's, and this site is the leader site or is being promoted by
/// force.
/// </summary>
/// <param name="Epoch">A site epoch that begins with the break. Ignored unless it is later than the table's epoch.</param>
/// <param name="Incarnation">Identifies the table that the command applies to.</param>
public sealed record BreakCommand(long Revision, SiteEpoch Epoch, Incarnation Incarnation) : TableCommand
{
    /// <summary>
    /// The command is skipped unless this equals the revision of the table's latest break, so that concurrent proposals cause only one
    /// break. Ignored in a <see cref="ReplicatedBatch"/>.
    /// </summary>
    public long After { get; init; }
}

/// <summary>
/// Consecutive commands from the leader site, which a follower site applies with the same revisions. Applied only if the table is at
/// revision <paramref name="Before"/> and is the same incarnation (was not recreated); otherwise skipped completely. So each revision is
/// applied exactly once and in order, however often and by whichever node a batch is proposed.
/// </summary>
/// <param name="Incarnation">The incarnation that the revisions belong to.</param>
/// <param name="Before">The revision before the first command, 0 or more. The commands have the next revisions, without a gap.</param>
/// <param name="Commands">The commands in revision order; batches cannot be nested.</param>
public sealed record ReplicatedBatch(Incarnation Incarnation, long Before, ImmutableArray<TableCommand> Commands) : TableCommand
{
    /// <summary>Whether this batch is the next one to apply to a table with the given incarnation and revision.</summary>
    public bool Follows(Incarnation incarnation, long revision) => Incarnation == incarnation && Before == revision;
}

/// <summary>
/// Replaces a table's whole store with a newer snapshot from the leader site, which the nodes have staged (downloaded) before. It is the
/// only command of its Raft entry. Skipped if the table is another incarnation (was recreated) or already has that revision. A snapshot of
/// a later site epoch (after a change of the leader site) counts as newer, whatever its revision is.
/// </summary>
/// <param name="Revision">The snapshot's revision, or 0 to erase the table (see <see cref="Erasure"/>).</param>
/// <param name="Chain">The chain hash (running hash of the table's history) at that revision.</param>
/// <param name="Files">Hash of the snapshot's files: equal hashes mean equal state.</param>
public sealed record InstallCommand(Incarnation Incarnation, long Revision, ChainHash Chain, UInt128 Files) : TableCommand
{
    /// <summary>The site epoch (which site accepts writes) at the snapshot's revision.</summary>
    public SiteEpoch Epoch { get; init; }

    public bool IsErasure => Revision == 0;

    /// <summary>
    /// Creates a command that erases this site's copy of the table by installing an empty snapshot without files. See
    /// <see cref="ITableReader.IsErased"/>.
    /// </summary>
    public static InstallCommand Erasure(Incarnation incarnation) => new(incarnation, Revision: 0, Chain: default, Files: 0);

    /// <summary>Whether a table with the given incarnation, revision and site epoch applies this command rather than skipping it.</summary>
    public bool Advances(Incarnation incarnation, long revision, SiteEpoch epoch) =>
        Incarnation == incarnation && (IsErasure ? revision > 0 : (Epoch, Revision).CompareTo((epoch, revision)) > 0);
}

/// <summary>One operation of a transaction.</summary>
public abstract record TxnOp
{
    private TxnOp() { }

    public sealed record Range(KeyRange Keys, long Limit, bool KeysOnly, bool CountOnly) : TxnOp;

    public sealed record Put(ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, bool WantPrevious) : TxnOp
    {
        /// <summary>
        /// Whether the key keeps its current value, as with etcd's <c>ignore_value</c>. If so, <see cref="Value"/> is empty.
        /// </summary>
        public bool KeepsValue { get; init; }

        /// <summary>Whether the key keeps its current lease, as with etcd's <c>ignore_lease</c>. If so, <see cref="Lease"/> is 0.</summary>
        public bool KeepsLease { get; init; }

        /// <summary>The key is deleted when this lease ends; 0: none.</summary>
        public long Lease { get; init; }

        /// <summary>
        /// The lease's TTL in seconds. Set only in replicated puts, so that follower sites can create the lease themselves.
        /// </summary>
        public long LeaseTtl { get; init; }

        /// <summary>Whether the put requires the key to exist. If the key is then missing, the transaction is refused.</summary>
        internal bool NeedsKey => KeepsValue || KeepsLease;
    }

    public sealed record DeleteRange(KeyRange Keys, bool WantPrevious, bool WantCount) : TxnOp;

    /// <summary>A range read with the semantics of etcd's API.</summary>
    public sealed record Select(Selection Selection) : TxnOp;

    /// <summary>A nested transaction; only in etcd's API.</summary>
    /// <param name="Command">The nested transaction, which follows the rules of etcd's API.</param>
    public sealed record Txn(TxnCommand Command) : TxnOp;
}
