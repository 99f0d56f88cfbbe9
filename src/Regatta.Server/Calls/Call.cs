using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Sessions;

namespace Regatta.Server.Calls;

/// <summary>
/// The context of one client request, independent of the protocol: its caller, deadline and session. Each transport implements it. Owned by
/// the task that serves the call.
/// </summary>
internal abstract class Call
{
    // The latest Query or TableCommand.
    private object? _operation;

    /// <summary>Service and method for the audit log, such as <c>KV.Put</c>.</summary>
    public abstract string MethodName { get; }

    public abstract string PeerAddress { get; }

    /// <summary>The authenticated name of the client or site that is connected, or else its IP address.</summary>
    public abstract string ClientName { get; }

    /// <summary>The caller's deadline in UTC, or <see cref="DateTime.MaxValue"/> to use the node's default.</summary>
    public abstract DateTime Deadline { get; }

    /// <summary>Replaces the node's default deadline for the rest of the call, unless it is null.</summary>
    public TimeSpan? DefaultDeadline { get; set; }

    public abstract CancellationToken Cancellation { get; }

    public abstract string? BearerToken { get; }

    /// <summary>
    /// The identity in the client's certificate. If another site forwarded the call, this is the original client's identity.
    /// </summary>
    public abstract Caller Identity { get; }

    /// <summary>Whether the call arrived on the replication port, which serves other sites.</summary>
    public abstract bool IsFromSite { get; }

    /// <summary>
    /// The calling site, as named in its node's certificate. Null for a client's call, or if the replication port has no TLS, in which case
    /// anyone who can connect is treated as a site.
    /// </summary>
    public abstract Caller? CallingSite { get; }

    /// <summary>
    /// The site where the call originated, followed by the relays that forwarded it. Only the last one, <see cref="CallingSite"/>, is
    /// authenticated, and it could lie about the others. Access is therefore granted only if every site in the list is allowed.
    /// </summary>
    public abstract IReadOnlyList<Caller> ForwardingPath { get; }

    /// <summary>For a forwarded call, the forwarding site's position in the table's history. Null if the caller did not send one.</summary>
    public abstract FollowerPosition? FollowerPosition { get; }

    /// <summary>Whether the caller allows a read to be forwarded to the leader site if this site's data is too stale.</summary>
    public abstract bool AllowsForwarding { get; }

    /// <summary>Whether the caller wants the call or stream to fail, rather than wait, while this node has no Raft leader.</summary>
    public abstract bool RequiresLeader { get; }

    /// <summary>
    /// Whether the caller is a tool, such as a dashboard. Its reads and watches are ignored when a release's health is judged.
    /// </summary>
    public abstract bool IsMonitoringTool { get; }

    /// <summary>
    /// The application name that the caller sent, or empty if it sent none. It identifies the caller when it accepts or rejects a release.
    /// </summary>
    public abstract string ApplicationName { get; }

    /// <summary>Cancelled when the caller's connection closes. Remains valid after the call.</summary>
    public abstract CancellationToken Disconnected { get; }

    public abstract ReadRateCounter StagedReadRate { get; }

    /// <summary>Whether the call is a read that waits for a change. Such a read uses a watch, which ends at the first event.</summary>
    public bool IsLongPoll { get; set; }

    /// <summary>
    /// The session token, which records the revisions that the caller has seen. Null if the caller has no session. If the handler reads
    /// this property, its final value is sent back with the reply.
    /// </summary>
    public abstract SessionToken? Session { get; set; }

    /// <summary>The caller's description of its write, for the table's history. Empty if there is none.</summary>
    /// <exception cref="ServerException">The description is too long.</exception>
    public abstract string CommitMessage { get; set; }

    public abstract IReplyMemoryBudget ReplyMemory { get; }

    /// <summary>
    /// Whether the call follows etcd's semantics where they differ from Regatta's. For example, the first put to a new table then gets
    /// revision 2 instead of 1, because a new etcd store starts at revision 1.
    /// </summary>
    public bool HasEtcdSemantics { get; set; }

    /// <summary>Whether the call was authorized as a whole, so that its individual reads and writes skip the access check.</summary>
    public bool IsPreauthorized => PreauthorizedCaller is not null;

    /// <summary>
    /// The caller's identity at the start of a multi-step call, such as acquiring a lock. Null for other calls. A multi-step call is
    /// authorized only once, so its reads and writes are forwarded under this identity even if the caller's token expires.
    /// </summary>
    public Caller? PreauthorizedCaller { get; set; }

    /// <summary>
    /// Whether the server is cleaning up after the call failed. The caller's deadline and cancellation then no longer apply.
    /// </summary>
    public bool IsCleaningUp { get; set; }

    /// <summary>Writes the call's audit entry. Null if the call is not audited.</summary>
    public Func<ServerError?, Task>? AuditCallback { get; set; }

    /// <summary>What the call changes, for its line of the audit log. Must not contain keys or values.</summary>
    public string? AuditDetail { get; set; }

    /// <summary>Whether the call makes all its checks, but must change nothing.</summary>
    public bool IsDryRun { get; private set; }

    /// <summary>The table of the call's latest read, write or lease call, or null if it has made none.</summary>
    public ByteString? Table { get; private set; }

    /// <summary>The first keys that the call's latest read or write names, or null if there are none.</summary>
    public KeyRange? FirstKeys => _operation is Query query ? query.FirstKeys() : (_operation as TableCommand)?.FirstKeys();

    /// <summary>Records an authorized read, for the log of slow requests.</summary>
    public void BeginRead(ByteString table, Query query)
    {
        (Table, _operation) = (table, query);
        BeginStage(CallStage.Read);
    }

    /// <summary>Records an authorized write, for the log of slow requests.</summary>
    public void BeginWrite(ByteString table, TableCommand command)
    {
        (Table, _operation) = (table, command);
        BeginStage(CallStage.Admission);
    }

    /// <summary>Records an authorized renewal or read of leases, for the log of slow requests.</summary>
    public void BeginLeaseCall(ByteString table)
    {
        Table = table;
        BeginStage(CallStage.Lease);
    }

    /// <summary>Records what the call does or waits for from now on, for the log of slow requests.</summary>
    public abstract void BeginStage(CallStage stage);

    /// <summary>Runs the call's handler until it reaches <see cref="EndIfDryRun"/>. Throws if the handler refuses the call.</summary>
    public async Task DryRunAsync(Func<Task> handler)
    {
        IsDryRun = true;
        // The handler reads the message only when it writes.
        _ = CommitMessage;
        try
        {
            await handler();
        }
        catch (DryRunPassedException)
        {
            // All checks have passed.
        }
    }

    /// <summary>Call this after the last check and before the first change. In a dry run, it does not return.</summary>
    public void EndIfDryRun()
    {
        if (IsDryRun)
            throw new DryRunPassedException();
    }

    /// <summary>Call this before sending the result to the client. Idempotent.</summary>
    /// <param name="error">The call's error, or null if it succeeded.</param>
    public Task WriteAuditEntryAsync(ServerError? error)
    {
        Func<ServerError?, Task>? audit = AuditCallback;
        AuditCallback = null;
        return audit?.Invoke(error) ?? Task.CompletedTask;
    }

    // An exception, so that no caller can go on to the steps that follow a commit.
    private sealed class DryRunPassedException : Exception;
}

/// <summary>Reserves from the node's budget. The memory stays reserved until the client has received the reply.</summary>
internal interface IReplyMemoryBudget
{
    /// <summary>The size in bytes of the largest reply that can be sent without reserving memory.</summary>
    const int MaxUnreservedBytes = 16 << 10;

    /// <summary>The largest reservation that is worth waiting for. A larger one may never fit beside the other calls.</summary>
    long MaxReplyBytes { get; }

    bool TryReserve(long bytes);

    /// <summary>
    /// Reserves memory for the next reply, waiting if too little is free. Do not keep the reply in memory while waiting, because the node's
    /// memory budget does not cover it yet.
    /// </summary>
    ValueTask ReserveAsync(long bytes, CancellationToken cancellationToken);

    /// <summary>Reserves a fixed amount of memory for a reply whose size is not known yet. Waits if too little is free.</summary>
    ValueTask ReserveForReadAsync(CancellationToken cancellationToken);

    void TrimReservation(long neededBytes);
}
