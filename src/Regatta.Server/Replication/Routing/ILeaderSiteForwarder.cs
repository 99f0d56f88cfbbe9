using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Replication.Routing;

/// <summary>A client's call that a follower site forwards, with the context that the leader site needs to check it.</summary>
/// <param name="ClientCall">The original call at this site. Its session is updated if the leader site has recreated the table.</param>
/// <param name="HistoryId">
/// The id of the data set that this site replicates. A leader site with a different id refuses the call before it has any effect.
/// </param>
/// <param name="Caller">
/// The client's identity. The leader site checks it against its own access rules, which may be newer than this site's.
/// </param>
/// <param name="FollowerPosition">
/// This site's position in the table's history, used to detect divergence. Null if it is unknown or no check is needed.
/// </param>
internal sealed record ForwardedCall(Call ClientCall, ByteString Table, Guid HistoryId, Caller Caller, FollowerPosition? FollowerPosition)
{
    /// <summary>The kind of the leader site at the time when the call was prepared.</summary>
    public required UpstreamKind UpstreamKind { get; init; }

    /// <summary>Whether the call renews leases. It may then use the memory that the leader site keeps for renewals.</summary>
    public bool IsRenewal { get; init; }

    /// <summary>
    /// Whether to skip the session checks. Set for calls, such as table administration, that do not read or write the data that the session
    /// tracks.
    /// </summary>
    public bool IgnoresSession { get; init; }

    /// <summary>
    /// The revision that the client's session has seen. Used when the session token has no entry for the table, as is the case for a ring's
    /// copy of a staged table.
    /// </summary>
    public long SeenRevision { get; init; }

    /// <summary>
    /// The client's token, which the leader site checks against its <c>tables.token</c> option. If null, no token is sent.
    /// </summary>
    public string? TablesToken { get; init; }

    /// <summary>
    /// Throws if a transaction compares a key's version or revision, and the leader site lacks the full API. It would misread such a
    /// condition as "the key exists".
    /// </summary>
    /// <param name="txn">The transaction, or null if the call is not a transaction.</param>
    /// <exception cref="ServerException">The leader site would misread the transaction.</exception>
    public ForwardedCall ThrowIfComparesUnsupported(TxnCommand? txn)
    {
        if (UpstreamKind.HasFullApi || txn is not { IsEtcd: false })
            return this;
        if (txn.Compares.Any(static compare => compare.Target > CompareTarget.Value))
        {
            throw new ServerException(
                ErrorKind.Unimplemented,
                $"the leader site runs {UpstreamKind.Name}, whose transactions cannot compare versions or revisions; "
                    + "compare the value instead");
        }

        return this;
    }
}

/// <summary>
/// At a follower site: forwards clients' calls to the leader site. A write is retried at another node only if it certainly had no effect;
/// other calls are retried until a node answers. The leader site's errors are thrown as <see cref="ServerException"/>s of the same
/// <c>ErrorKind</c>. Thread-safe.
/// </summary>
internal interface ILeaderSiteForwarder
{
    Task<WriteResult> WriteAsync(ForwardedCall call, TableCommand command, CallDeadline deadline);

    /// <summary>Forwards a read with <see cref="ReadConsistency.Global"/> consistency to the leader site.</summary>
    Task<ReadResult> ReadAsync(ForwardedCall call, Query query, long minRevision, CallDeadline deadline);

    /// <summary>Like <see cref="ReadAsync"/>, but streams every page of the result.</summary>
    Task<ReadOrigin> IterateAsync(ForwardedCall call, Query.Paged query, long minRevision, Func<ReadResult, CancellationToken, Task> send);

    Task<LeaseRenewals> RenewLeasesAsync(ForwardedCall call, IReadOnlyList<long> ids, CallDeadline deadline);

    Task<LeaseTtlResult> GetLeaseAsync(ForwardedCall call, long id, bool withKeys, CallDeadline deadline);

    Task<LeaseList> ListLeasesAsync(ForwardedCall call, CallDeadline deadline);

    /// <returns>The id of the table's Raft group.</returns>
    Task<long> CreateTableAsync(ForwardedCall call, CallDeadline deadline);

    Task DeleteTableAsync(ForwardedCall call, CallDeadline deadline);

    Task<IMessage> ForwardReleaseCallAsync(ForwardedCall call, IMessage request, CallDeadline deadline);
}
