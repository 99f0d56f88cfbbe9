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
    /// <summary>Who has written it and when; null: not known.</summary>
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
    /// The rules of etcd's API: it takes a revision only if it changes something; a compare of a range without keys sees a missing key; all
    /// compares, also those of inner transactions, see the state before it; and it may be refused when it is applied, see
    /// <see cref="TxnRefusal"/>.
    /// </summary>
    public bool IsEtcd { get; init; }

    /// <summary>Neither branch writes: it is answered from a view, without a log entry and a revision.</summary>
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
/// Tells the nodes of this site that the table may be deleted or replaced from now on. Takes no revision, and refuses no later command.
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
/// Makes a <see cref="HistoryBreak"/>: the table jumps to a revision, earlier revisions count as compacted, and its leases can no longer
/// be renewed. Skipped unless the revision is ahead of the table, and this site may write or begins a later epoch by force.
/// </summary>
/// <param name="Epoch">Begins with the break, as by an <see cref="EpochCommand"/>, if it is later than the table's.</param>
/// <param name="Incarnation">As in <see cref="EpochCommand"/>.</param>
public sealed record BreakCommand(long Revision, SiteEpoch Epoch, Incarnation Incarnation) : TableCommand
{
    /// <summary>
    /// The revision of the table's latest break, or the command is skipped: so several proposers cause one break. Ignored in a
    /// <see cref="ReplicatedBatch"/>.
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
    /// <summary>Whether a table with that incarnation and revision applies the batch.</summary>
    public bool Follows(Incarnation incarnation, long revision) => Incarnation == incarnation && Before == revision;
}

/// <summary>
/// Replaces a table's whole store with a newer snapshot from the leader site, which the nodes have staged (downloaded) before. It is the
/// only command of its Raft entry. Skipped if the table is another incarnation (was recreated) or already has that revision. A snapshot of
/// a later site epoch (after a change of the leader site) counts as newer, whatever its revision is.
/// </summary>
/// <param name="Revision">The snapshot's revision; 0: see <see cref="Erasure"/>.</param>
/// <param name="Chain">The chain hash (running hash of the table's history) at that revision.</param>
/// <param name="Files">Hash of the snapshot's files: equal hashes mean equal state.</param>
public sealed record InstallCommand(Incarnation Incarnation, long Revision, ChainHash Chain, UInt128 Files) : TableCommand
{
    /// <summary>The site epoch of the state.</summary>
    public SiteEpoch Epoch { get; init; }

    public bool IsErasure => Revision == 0;

    /// <summary>Installs an empty state, which needs no files: see <see cref="ITableReader.IsErased"/>.</summary>
    public static InstallCommand Erasure(Incarnation incarnation) => new(incarnation, Revision: 0, Chain: default, Files: 0);

    /// <summary>Whether a table with that incarnation, revision and site epoch installs it.</summary>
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
        /// <summary>The key keeps its value, and <see cref="Value"/> is empty. For etcd's API, as all below.</summary>
        public bool KeepsValue { get; init; }

        /// <summary>The key keeps its lease, and <see cref="Lease"/> is 0.</summary>
        public bool KeepsLease { get; init; }

        /// <summary>The key is deleted when this lease ends; 0: none.</summary>
        public long Lease { get; init; }

        /// <summary>In a replicated command: the lease's <see cref="GrantLeaseCommand.Ttl"/>, from which follower sites know it.</summary>
        public long LeaseTtl { get; init; }

        /// <summary>Only for a key that exists; otherwise the transaction is refused.</summary>
        internal bool NeedsKey => KeepsValue || KeepsLease;
    }

    public sealed record DeleteRange(KeyRange Keys, bool WantPrevious, bool WantCount) : TxnOp;

    /// <summary>A range read with the semantics of etcd's API.</summary>
    public sealed record Select(Selection Selection) : TxnOp;

    /// <summary>A nested transaction; only in etcd's API.</summary>
    /// <param name="Command">The nested transaction, which follows the rules of etcd's API.</param>
    public sealed record Txn(TxnCommand Command) : TxnOp;
}
