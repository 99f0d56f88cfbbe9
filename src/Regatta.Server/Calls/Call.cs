using Regatta.Protocol.Sessions;

namespace Regatta.Server.Calls;

/// <summary>
/// The context of one client request, independent of the protocol: its caller, deadline and session. Each transport implements it. Owned by
/// the task that serves the call.
/// </summary>
internal abstract class Call
{
    /// <summary>Service and method for the audit log, such as <c>KV.Put</c>.</summary>
    public abstract string Method { get; }

    /// <summary>The caller's address.</summary>
    public abstract string Peer { get; }

    /// <summary>In UTC; <see cref="DateTime.MaxValue"/>: the node's default applies.</summary>
    public abstract DateTime Deadline { get; }

    /// <summary>Cancelled when the caller is gone.</summary>
    public abstract CancellationToken Cancellation { get; }

    /// <summary>The token that the caller has sent; null: none.</summary>
    public abstract string? BearerToken { get; }

    /// <summary>Whom the client's certificate names; for a call of another site, the client that the site names.</summary>
    public abstract Caller Identity { get; }

    /// <summary>The call came to the port for other sites.</summary>
    public abstract bool IsFromSite { get; }

    /// <summary>
    /// The calling site, as its node's certificate names it. Null: the call is a client's, or the port for sites has no TLS and the network
    /// decides who is a site.
    /// </summary>
    public abstract Caller? Site { get; }

    /// <summary>
    /// The site where the call began, then the relays that have passed it on. Only the last one, <see cref="Site"/>, is proven. So the call
    /// gets no more than each of them may have.
    /// </summary>
    public abstract IReadOnlyList<Caller> Sites { get; }

    /// <summary>The state of the table at the site that has forwarded the call; null: not sent.</summary>
    public abstract FollowedState? FollowedState { get; }

    /// <summary>A read may go to the leader site if this site is too stale for it.</summary>
    public abstract bool AllowsForwarding { get; }

    /// <summary>The caller wants an error, not a silent stream, at a node without a leader.</summary>
    public abstract bool RequiresLeader { get; }

    /// <summary>The caller is a tool, such as a dashboard. Its reads and watches are no evidence about a release.</summary>
    public abstract bool IsObserver { get; }

    /// <summary>The name under which the caller accepts and rejects releases; empty if it has sent none.</summary>
    public abstract string Application { get; }

    /// <summary>Cancelled when the caller's connection closes. Remains valid after the call.</summary>
    public abstract CancellationToken Disconnected { get; }

    /// <summary>Counts the reads of staged tables on the caller's connection.</summary>
    public abstract ReadRate StagedReads { get; }

    /// <summary>The call is a read that waits for a change, so its watch ends with the first event.</summary>
    public bool IsLongPoll { get; set; }

    /// <summary>
    /// What the caller has seen; null: it has no session. Once this was read, the caller gets its last value with the reply.
    /// </summary>
    public abstract SessionToken? Session { get; set; }

    /// <summary>The caller's description of its write, for the table's history; empty if there is none.</summary>
    /// <exception cref="ServerException">It is too long.</exception>
    public abstract string Message { get; }

    public abstract IReplyMemory Memory { get; }

    /// <summary>
    /// The call has etcd's revision semantics, even for a plain put: an empty table is at revision 1, and the first put gets revision 2.
    /// </summary>
    public bool HasEtcdRules { get; set; }

    /// <summary>The call was authorized as a whole, so the reads and writes that are its steps need no rights of their own.</summary>
    public bool CoversSteps { get; set; }

    /// <summary>The server cleans up after the call has failed: the caller's deadline and cancellation no longer apply.</summary>
    public bool IsCleaningUp { get; set; }

    /// <summary>Writes the call's line of the audit log, given its error; null: it needs none.</summary>
    public Func<ServerError?, Task>? Audit { get; set; }

    /// <summary>What the call changes, for its line of the audit log. Must not contain keys or values.</summary>
    public string? AuditDetail { get; set; }

    /// <summary>Call this before the caller learns the result. Idempotent.</summary>
    /// <param name="error">Null: the call has succeeded.</param>
    public Task EndAsync(ServerError? error)
    {
        Func<ServerError?, Task>? audit = Audit;
        Audit = null;
        return audit?.Invoke(error) ?? Task.CompletedTask;
    }
}

/// <summary>Reserves memory for one call's replies from the node's budget. A reply counts until the client has received it.</summary>
internal interface IReplyMemory
{
    /// <summary>Replies up to this many bytes need no reservation.</summary>
    const int Small = 16 << 10;

    /// <summary>Reserves memory for the next reply; false: there is not enough.</summary>
    bool TryTakeReply(long bytes);

    /// <summary>Waits for memory for the next reply. The caller must not hold the reply meanwhile.</summary>
    ValueTask TakeReplyAsync(long bytes, CancellationToken cancellationToken);

    /// <summary>Waits for memory to read a reply whose size is not known yet.</summary>
    ValueTask TakeToReadAsync(CancellationToken cancellationToken);

    /// <summary>Releases reserved memory except for <paramref name="needed"/> bytes.</summary>
    void TrimReply(long needed);
}
