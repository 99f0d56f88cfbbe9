using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>A read request for one table, independent of the protocol. Immutable.</summary>
internal closed record Query
{
    /// <summary>The revision to read at, or 0 for the newest.</summary>
    public abstract long Revision { get; }

    /// <summary>
    /// Whether the reply's header has the table's newest revision, and so must be as fresh as the read's consistency demands. In etcd's
    /// API it always has, even if the read is at an earlier revision.
    /// </summary>
    public bool ReportsLatestRevision => this is not Paged { AtRevision: > 0 };

    /// <summary>A range read in key order, answered one page at a time.</summary>
    /// <param name="AtRevision">
    /// The revision to read at, or 0 for the newest. The read waits until this node has applied the revision.
    /// </param>
    public sealed record Paged(RangeQuery Range, long AtRevision) : Query
    {
        public override long Revision => AtRevision;
    }

    /// <summary>
    /// A range read with a sort order, as in etcd, in one reply or a stream. A revision that the node does not have is an error.
    /// </summary>
    public sealed record Sorted(EtcdRangeQuery EtcdRange) : Query
    {
        public override long Revision => Math.Max(0, EtcdRange.Revision);
    }

    /// <summary>A transaction that only reads. It has no log entry and takes no revision.</summary>
    public sealed record Transaction(TxnCommand Command) : Query
    {
        public override long Revision => 0;
    }
}

/// <param name="MinRevision">The read must see at least this revision. 0 means no minimum.</param>
/// <param name="MaxStalenessMs">The read must see every write acknowledged more than this many milliseconds ago. 0 means no limit.</param>
internal readonly record struct FreshnessRequirement(ReadConsistency Consistency, long MinRevision = 0, ulong MaxStalenessMs = 0)
{
    /// <summary>
    /// After a restore, a node keeps serving the old table until it has fetched the new one. If this read goes to the old table, this is
    /// that table's Raft group id. Otherwise it is 0.
    /// </summary>
    public long ReplacedGroupId { get; init; }

    /// <summary>
    /// The <c>min_revision</c> that the caller sent, or 0. Kept separately because <see cref="MinRevision"/> is raised to the session's
    /// revision.
    /// </summary>
    public long RequestedMinRevision { get; init; }

    /// <summary>The revision that the caller's session has seen, or 0 if it has seen none.</summary>
    public long SessionRevision { get; init; }

    /// <summary>Whether a global read should fail if this site's copy of the table has diverged from the leader site's.</summary>
    public bool ChecksDivergence { get; init; }

    /// <summary>
    /// Whether the read is global while this site follows Go Regatta. True for the reads that are linearizable in Go Regatta, so that a
    /// client that has moved here still sees the writes of those that have not.
    /// </summary>
    public bool IsGlobalUnderGoRegatta { get; init; }
}

/// <summary>The numbers match those of the gRPC API (regatta.v1).</summary>
internal enum ReadConsistency
{
    /// <summary>The read sees the writes that this node has applied (serializable).</summary>
    Local = 0,

    /// <summary>The read sees all writes that this site has committed.</summary>
    Site = 1,

    /// <summary>The read sees all writes that were acknowledged at any site (linearizable).</summary>
    Global = 2,
}
