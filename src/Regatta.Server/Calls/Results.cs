using Regatta.Core;

namespace Regatta.Server.Calls;

/// <param name="GroupId">The id of the table's Raft group. A table that is deleted and created again gets a new one.</param>
/// <param name="LeaderNodeId">The id of the group's Raft leader, or 0 if unknown.</param>
internal readonly record struct ReplyHeader(long GroupId, long NodeId, long Revision, long Term, long LeaderNodeId)
{
    /// <summary>The <see cref="SiteEpoch.GetRank">rank</see> of the latest forced promotion before the revision, or 0.</summary>
    public long ForcedEpoch { get; init; }
}

/// <summary>The result of a write that is durable and has been applied on this node.</summary>
internal readonly record struct WriteResult(ReplyHeader Header, CommandResult Result);

/// <summary>The answer to a <see cref="Query"/>: <paramref name="Txn"/> for a transaction, otherwise <paramref name="Page"/>.</summary>
internal readonly record struct ReadResult(ReplyHeader Header, RangePage? Page, TxnResult? Txn = null)
{
    public ReadOrigin Origin { get; init; }

    /// <summary>Whether more pages of a streamed <see cref="Query.Sorted"/> follow. If so, only the page's records are final.</summary>
    public bool HasMorePages { get; init; }

    /// <summary>The leader site's oldest readable revision, if it has answered a <see cref="Query.Sorted"/>. Otherwise 0.</summary>
    public long CompactRevision { get; init; }
}

/// <param name="Staleness">An upper bound on the data's age at the time of the read, or null if unknown.</param>
/// <param name="Site">The name of the site that served the read. Null if it was this site, empty if the name is unknown.</param>
internal readonly record struct ReadOrigin(TimeSpan? Staleness, string? Site = null);

/// <param name="GrantedTtl">The lease's full TTL in seconds, or 0 if the lease does not exist.</param>
/// <param name="RemainingTtl">Seconds until the lease expires.</param>
/// <param name="Keys">The keys attached to the lease, if they were requested.</param>
internal sealed record LeaseTtlResult(ReplyHeader Header, long GrantedTtl, long RemainingTtl, IReadOnlyList<ReadOnlyMemory<byte>> Keys);

/// <param name="Ttls">
/// The TTL of each lease in seconds, in request order, or 0 for a lease that does not exist. The list is never empty, but it ends early at
/// the first lease that the caller is not allowed to renew.
/// </param>
internal sealed record LeaseRenewals(ReplyHeader Header, IReadOnlyList<long> Ttls);

internal sealed record LeaseList(ReplyHeader Header, IReadOnlyList<long> Ids);
