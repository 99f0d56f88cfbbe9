using System.Collections.Immutable;

namespace Regatta.Core;

/// <param name="Revision">The revision assigned to the command. For a read-only transaction, the revision that it read.</param>
public closed record CommandResult(long Revision);

/// <param name="Previous">The replaced record, if one existed and was requested.</param>
public sealed record PutResult(long Revision, KeyRecord? Previous) : CommandResult(Revision);

/// <param name="Deleted">Number of deleted keys; 0 unless the count or the previous records were requested.</param>
public sealed record DeleteRangeResult(long Revision, long Deleted, ImmutableArray<KeyRecord> Previous) : CommandResult(Revision);

public sealed record TxnResult(long Revision, bool Succeeded, ImmutableArray<TxnOpResult> Responses) : CommandResult(Revision);

/// <summary>
/// The result of a successful <see cref="CompactCommand"/>, <see cref="MarkRetiringCommand"/>, <see cref="GrantLeaseCommand"/> or
/// <see cref="RevokeLeaseCommand"/>.
/// </summary>
/// <param name="Revision">The table's revision after the command.</param>
public sealed record AcceptedResult(long Revision) : CommandResult(Revision);

/// <summary>
/// The result of a refused etcd request (a transaction, compaction or lease command), for example because its lease does not exist.
/// It had no effect and took no revision.
/// </summary>
/// <param name="Revision">The table's revision.</param>
public sealed record TxnRefusedResult(long Revision, TxnRefusal Reason) : CommandResult(Revision);

public sealed record DummyResult(long Revision) : CommandResult(Revision);

/// <summary>
/// The result of a write that was rejected because this site is not the table's leader site. The write had no effect and created no
/// revision.
/// </summary>
/// <remarks>
/// A write also gets this result if the table became a staged table after the write was validated. The write is then validated again.
/// </remarks>
/// <param name="Revision">The table's current revision.</param>
public sealed record NotLeaderSiteResult(long Revision) : CommandResult(Revision);

/// <summary>
/// Tells whether a replication command (<see cref="ReplicatedBatch"/>, <see cref="InstallCommand"/> or <see cref="EpochCommand"/>) was
/// applied or skipped.
/// </summary>
/// <param name="Revision">The table's revision after the command.</param>
/// <param name="IsApplied">
/// False if the command was skipped because it expected a different table revision, incarnation or leader site.
/// </param>
public sealed record ReplicatedResult(long Revision, bool IsApplied) : CommandResult(Revision);

public closed record TxnOpResult
{
    /// <summary>The result of a read: <see cref="TxnOp.Range"/> or <see cref="TxnOp.Select"/>.</summary>
    public sealed record Range(ImmutableArray<KeyRecord> Records, bool More, long Count) : TxnOpResult;

    public sealed record Put(KeyRecord? Previous) : TxnOpResult;

    public sealed record DeleteRange(long Deleted, ImmutableArray<KeyRecord> Previous) : TxnOpResult;

    public sealed record Txn(bool Succeeded, ImmutableArray<TxnOpResult> Responses) : TxnOpResult;
}

/// <summary>Why a command of etcd's API was refused when it was applied. The numbers are sent between nodes.</summary>
public enum TxnRefusal : byte
{
    /// <summary>A put asked to keep the current value or lease of a key that does not exist.</summary>
    KeyNotFound = 1,

    FutureRevision = 2,

    Compacted = 3,

    LeaseNotFound = 4,

    LeaseExists = 5,
}
