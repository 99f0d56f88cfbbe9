using System.Collections.Immutable;
using System.Diagnostics;

namespace Regatta.Core;

/// <summary>
/// A write request, as stored in a table's Raft log. Applying a command normally creates exactly one revision, even if no key changes.
/// Request limits are checked before a command is proposed, never when it is applied.
/// </summary>
/// <remarks>
/// Some commands affect the revision differently. <see cref="ReplicatedBatch"/> creates one revision for each command in it.
/// <see cref="InstallCommand"/> adopts a snapshot's revision. <see cref="BreakCommand"/> and <see cref="ReleaseCommand"/> jump ahead. An
/// etcd transaction (<see cref="TxnCommand.IsEtcd"/>) or a <c>RevokeLeaseCommand</c> creates a revision only if it changes a key.
/// <see cref="CompactCommand"/>, <see cref="GrantLeaseCommand"/>, <see cref="CheckpointLeasesCommand"/> and
/// <see cref="MarkRetiringCommand"/> create none. Neither does a command that is skipped because this is not the leader site.
/// </remarks>
public closed record TableCommand
{
    /// <summary>Who issued this command, and when. Null if unknown.</summary>
    public CommandOrigin? Origin { get; init; }
}

/// <summary>Records who made a write, when and why. It appears in the table's history, but never affects the table's state.</summary>
/// <param name="Author">The client's name, without a NUL character; empty if the client is anonymous.</param>
/// <param name="UnixTimeMs">Unix time in milliseconds, by the clock of the node that accepted the write at the leader site.</param>
public sealed record CommandOrigin(string Author, long UnixTimeMs)
{
    /// <summary>The client's description of the change, like a commit message; empty if there is none.</summary>
    public string Message { get; init; } = "";

    /// <summary>
    /// The client's trace context, which lets other sites add spans to the trace. Null if the write is not traced. It is not stored in the
    /// changelog.
    /// </summary>
    public ActivityContext? Trace { get; init; }

    /// <summary>
    /// The address or site that a write without an author came from, so that such clients can take turns. Null otherwise. It is not
    /// encoded, so only the node that received the write knows it.
    /// </summary>
    public string? Sender { get; init; }
}

public sealed record PutCommand(ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, bool WantPrevious) : TableCommand;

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
    /// Whether the transaction follows etcd's semantics. If so, it creates a revision only if it changes a key, and it can be refused when
    /// applied (see <see cref="TxnRefusal"/>). All its compares, including nested ones, see the state before the transaction. They treat a
    /// range without keys like a missing key.
    /// </summary>
    public bool IsEtcd { get; init; }

    /// <summary>A read-only transaction needs no Raft entry and creates no revision.</summary>
    public bool IsReadOnly => Success.All(IsRead) && Failure.All(IsRead);

    /// <summary>All operations in both branches, including those of nested transactions.</summary>
    public IEnumerable<TxnOp> Operations =>
        Success.Concat(Failure).SelectMany(static op => op is TxnOp.Txn inner ? inner.Command.Operations : [op]);

    /// <summary>All compares, including those of nested transactions.</summary>
    public IEnumerable<Compare> AllCompares =>
        Compares.Concat(Success.Concat(Failure).OfType<TxnOp.Txn>().SelectMany(static inner => inner.Command.AllCompares));

    private static bool IsRead(TxnOp op) => op is TxnOp.Range or TxnOp.Select;
}

/// <summary>
/// A no-op that only increments the table's revision. It is replicated in place of a command that changed nothing, so that follower sites
/// keep the same revisions as the leader site.
/// </summary>
public sealed record DummyCommand : TableCommand;

/// <summary>
/// Compacts the table's history as in etcd, so that all sites refuse reads before the given revision. The command creates no new revision.
/// Each node frees the disk space independently.
/// </summary>
public sealed record CompactCommand(long Revision) : TableCommand;

/// <summary>
/// Sets the table's <c>IsPendingDeleteOrReplace</c> flag, because the table is about to be deleted or replaced. From then on, this site's
/// nodes check that the table still exists before they acknowledge a write or a linearizable read. The command creates no revision, and
/// later commands are applied as usual.
/// </summary>
public sealed record MarkRetiringCommand : TableCommand;

/// <summary>The command creates no revision.</summary>
/// <param name="Id">The lease's id, which must be nonzero and not already in use.</param>
/// <param name="Ttl">How long the lease lasts without being renewed, in seconds.</param>
public sealed record GrantLeaseCommand(long Id, long Ttl) : TableCommand
{
    /// <summary>Whether the write that takes away the lease's last key removes the lease.</summary>
    public bool EndsWithLastKey { get; init; }
}

/// <summary>Revokes a lease and deletes its keys. Creates a revision only if the lease has keys.</summary>
/// <param name="RequiredTerm">
/// If not 0, the lease is revoked only if the command is appended to the Raft log in this term. This protects a lease that the leader of
/// another term might have renewed.
/// </param>
/// <param name="GrantIndex">
/// If not 0, the lease is revoked only if it was granted at this Raft index. This protects a newer lease that reuses the id.
/// </param>
public sealed record RevokeLeaseCommand(long Id, long RequiredTerm, long GrantIndex) : TableCommand;

/// <summary>
/// Changes the table's leader site by starting a new epoch. From this command's revision on, only the new leader site accepts writes. The
/// command is skipped if the table is already in that epoch or a later one.
/// </summary>
/// <param name="Incarnation">
/// Identifies the table that the command applies to. If the command is copied into a different table, that table keeps its own epoch.
/// </param>
public sealed record EpochCommand(SiteEpoch Epoch, Incarnation Incarnation) : TableCommand;

/// <summary>
/// Creates a <see cref="HistoryBreak"/>: the table jumps to the given revision, earlier revisions count as compacted, and existing leases
/// can no longer be renewed. Applied only if the revision is above the table's, and this site is the leader site or is being promoted by
/// force.
/// </summary>
/// <param name="Epoch">A site epoch that begins with the break. Ignored unless it is later than the table's epoch.</param>
public sealed record BreakCommand(long TargetRevision, SiteEpoch Epoch, Incarnation Incarnation) : TableCommand
{
    /// <summary>
    /// The revision of the table's latest history break, as known when this command was proposed. The command is skipped if another break
    /// has happened since, so concurrent proposals cause only one break. This check does not apply inside a <see cref="ReplicatedBatch"/>.
    /// </summary>
    public long PreviousBreakRevision { get; init; }
}

/// <summary>
/// A batch of consecutive commands from the leader site, which a follower site applies at the same revisions. The whole batch is skipped if
/// the table has been recreated or is not at revision <paramref name="BaseRevision"/>. Each revision is therefore applied exactly once and
/// in order, even if a batch is proposed repeatedly or by several nodes.
/// </summary>
/// <param name="BaseRevision">The table's revision immediately before the first command, 0 or more.</param>
/// <param name="Commands">The commands in revision order, with none left out. Batches cannot be nested.</param>
public sealed record ReplicatedBatch(Incarnation Incarnation, long BaseRevision, ImmutableArray<TableCommand> Commands) : TableCommand
{
    public bool Follows(Incarnation incarnation, long revision) => Incarnation == incarnation && BaseRevision == revision;
}

/// <summary>
/// Replaces a table's entire state with a snapshot from the leader site, which the nodes have already downloaded. It must be the only
/// command in its Raft entry.
/// </summary>
/// <remarks>
/// The command is skipped if the table was recreated, or if the snapshot is not newer than the table. A snapshot from a later site epoch
/// always counts as newer, even if its revision is lower. So does one of the same revision with history that the table has left out.
/// </remarks>
/// <param name="Revision">The snapshot's revision, or 0 to erase the table (see <see cref="Erasure"/>).</param>
/// <param name="Chain">The running hash of the table's history at that revision.</param>
/// <param name="FilesHash">Hash of the snapshot's files: equal hashes mean equal state.</param>
public sealed record InstallCommand(Incarnation Incarnation, long Revision, ChainHash Chain, UInt128 FilesHash) : TableCommand
{
    public SiteEpoch Epoch { get; init; }

    /// <inheritdoc cref="AppliedState.HistoryOmittedThrough"/>
    public long HistoryOmittedThrough { get; init; }

    public bool IsErasure => Revision == 0;

    /// <summary>
    /// Creates a command that erases this site's copy of the table by installing an empty snapshot without files. See
    /// <see cref="ITableReader.IsErased"/>.
    /// </summary>
    public static InstallCommand Erasure(Incarnation incarnation) => new(incarnation, Revision: 0, Chain: default, FilesHash: 0);

    /// <summary>
    /// Whether this command should be applied to a table in the given state. The incarnations must match. A snapshot is installed only if
    /// it supersedes the table (see <see cref="AppliedState.Supersedes"/>). An erasure is applied unless the table is at revision 0.
    /// </summary>
    public bool Advances(in AppliedState table)
    {
        if (Incarnation != table.Incarnation)
            return false;
        if (IsErasure)
            return table.Revision > 0;
        AppliedState snapshot = table with { Epoch = Epoch, Revision = Revision, HistoryOmittedThrough = HistoryOmittedThrough };
        return snapshot.Supersedes(table);
    }
}

public closed record TxnOp
{
    public sealed record Range(KeyRange Keys, long Limit, bool KeysOnly, bool CountOnly) : TxnOp;

    public sealed record Put(ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, bool WantPrevious) : TxnOp
    {
        /// <summary>
        /// Whether the key keeps its current value, as with etcd's <c>ignore_value</c>. If so, <see cref="Value"/> is empty.
        /// </summary>
        public bool IgnoreValue { get; init; }

        /// <summary>
        /// Whether the key keeps its current lease, as with etcd's <c>ignore_lease</c>. If so, <see cref="LeaseId"/> is 0.
        /// </summary>
        public bool IgnoreLease { get; init; }

        /// <summary>The id of the lease to attach the key to, or 0 for no lease.</summary>
        public long LeaseId { get; init; }

        /// <summary>
        /// The lease's TTL in seconds. Set only in replicated puts, so that follower sites can create the lease themselves.
        /// </summary>
        public long LeaseTtl { get; init; }

        /// <summary>If so, the transaction is refused when the key does not exist.</summary>
        internal bool RequiresExistingKey => IgnoreValue || IgnoreLease;
    }

    public sealed record DeleteRange(KeyRange Keys, bool WantPrevious, bool WantCount) : TxnOp;

    /// <summary>A range read with the semantics of etcd's API.</summary>
    public sealed record Select(EtcdRangeQuery Selection) : TxnOp;

    /// <summary>A nested transaction; only in etcd's API.</summary>
    public sealed record Txn(TxnCommand Command) : TxnOp;
}
