using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>Which table a reply shows at which revision, and which node has answered.</summary>
/// <param name="GroupId">The table's Raft group; it tells the table's incarnation.</param>
/// <param name="LeaderNodeId">The group's leader; 0: none is known.</param>
internal readonly record struct ReplyHeader(long GroupId, long NodeId, long Revision, long Term, long LeaderNodeId);

/// <summary>The result of a write that is durable and has been applied on this node.</summary>
internal readonly record struct WriteResult(ReplyHeader Header, CommandResult Result);

/// <summary>The answer to a <see cref="Query"/>: <paramref name="Txn"/> for a transaction, otherwise <paramref name="Page"/>.</summary>
internal readonly record struct ReadResult(ReplyHeader Header, RangePage? Page, TxnResult? Txn = null)
{
    public ReadOrigin Origin { get; init; }
}

/// <summary>How stale an answer is, and where it comes from.</summary>
/// <param name="Staleness">Upper bound at the time of the read; null: unknown.</param>
/// <param name="Site">The name of the site that has answered; null: this one; empty: unknown.</param>
internal readonly record struct ReadOrigin(TimeSpan? Staleness, string? Site = null);

/// <summary>The answer to a request that renews or inspects a lease: its TTL, remaining time and keys.</summary>
/// <param name="Ttl">Its full time in seconds; 0: there is no such lease.</param>
/// <param name="Left">Seconds until it ends.</param>
/// <param name="Keys">Its keys, if they were requested.</param>
internal sealed record LeaseResult(ReplyHeader Header, long Ttl, long Left, IReadOnlyList<ReadOnlyMemory<byte>> Keys);

/// <summary>The ids of a table's leases.</summary>
internal sealed record LeaseList(ReplyHeader Header, IReadOnlyList<long> Ids);
