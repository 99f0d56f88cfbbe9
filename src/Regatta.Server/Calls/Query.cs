using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>
/// A read request for one table, independent of the protocol: a paged range, a sorted range or a read-only transaction. Immutable.
/// </summary>
internal abstract record Query
{
    private Query() { }

    /// <summary>The revision to read; 0: the newest.</summary>
    public abstract long Revision { get; }

    /// <summary>A range read in key order, answered one page at a time.</summary>
    /// <param name="At">The revision to read at; the node waits until it has applied it. 0: the newest.</param>
    public sealed record Paged(RangeQuery Range, long At) : Query
    {
        public override long Revision => At;
    }

    /// <summary>
    /// A range read with a sort order, as in etcd, answered in one reply. A revision that the node does not have is an error.
    /// </summary>
    public sealed record Sorted(Selection Selection) : Query
    {
        public override long Revision => Math.Max(0, Selection.Revision);
    }

    /// <summary>A transaction that only reads. It has no log entry and takes no revision.</summary>
    public sealed record Transaction(TxnCommand Command) : Query
    {
        public override long Revision => 0;
    }
}

/// <summary>The freshness that a read requires: consistency level, minimum revision and maximum staleness.</summary>
/// <param name="MinRevision">The read must see at least this revision; 0: no minimum.</param>
/// <param name="MaxStalenessMs">The read must see every write acknowledged more than this many milliseconds ago; 0: no limit.</param>
internal readonly record struct Recency(ReadConsistency Consistency, long MinRevision = 0, ulong MaxStalenessMs = 0)
{
    /// <summary>The group of the table that answers the read although a restore has replaced it; 0: the present table answers.</summary>
    public long ReplacedGroup { get; init; }

    /// <summary>The caller's <c>min_revision</c>, once <see cref="MinRevision"/> also covers the session; 0: none.</summary>
    public long NamedRevision { get; init; }

    /// <summary>The revision that the caller's session has seen; 0: none.</summary>
    public long SeenRevision { get; init; }

    /// <summary>A global read fails if this site's table has diverged from that of the leader site.</summary>
    public bool ComparesHistory { get; init; }
}

/// <summary>
/// The consistency level of a read: which earlier writes it must see. The numbers match those of the gRPC API (regatta.v1).
/// </summary>
internal enum ReadConsistency
{
    /// <summary>Those that this node has applied (serializable).</summary>
    Local = 0,

    /// <summary>All that this site has committed.</summary>
    Site = 1,

    /// <summary>All that were acknowledged at any site (linearizable).</summary>
    Global = 2,
}
