using System.Threading.Channels;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// Granting and revoking are writes. The <see cref="Lessor"/> on the table's Raft leader at the leader site tracks expiry. Times are in
/// seconds. Thread-safe.
/// </summary>
internal sealed class LeaseOperations(
    Authorizer access, WritePipeline writes, SessionConsistency sessions, LeaderSiteRouter router, ILeaderSiteForwarder leaderSite,
    LessorClient lessor, RenewalBatcher batcher, ServedTables tables, SiteLeadership leadership, WriteGate gate,
    LeaseAuthorizer leaseAccess, RequireLeaderCheck leaders, ReadOnlyCheck readOnly, FreezeCheck freezes, ServerOptions options,
    TimeProvider time)
{
    /// <summary>The minimum TTL in seconds, as in etcd. A shorter lease could expire during a leader election.</summary>
    private const long MinTtlSeconds = 2;

    public const long MaxTtlSeconds = 9_000_000_000;

    /// <summary>Maximum number of renewals from one stream that are batched into one request to the table's leader.</summary>
    private const int MaxRenewalBatch = 8192;

    /// <param name="id">The lease id, or 0 to choose a random id.</param>
    /// <param name="ttl">The TTL in seconds. Values below 2 are raised to 2.</param>
    /// <param name="endsWithLastKey">See <see cref="GrantLeaseCommand.EndsWithLastKey"/>.</param>
    public async Task<(ReplyHeader Header, long Id, long Ttl)> GrantAsync(
        Call call, ByteString table, long id, long ttl, bool endsWithLastKey = false)
    {
        if (ttl > MaxTtlSeconds)
            throw new ServerException(ErrorKind.LeaseTtlTooLarge, $"ttl_seconds must be at most {MaxTtlSeconds}");
        try
        {
            return await GrantOnceAsync();
        }
        catch (ServerException e) when (id == 0 && e.Error.Kind == ErrorKind.ProposalLost)
        {
            // Retry with a new id, because etcd clients expect a grant to survive a leader change. If the first attempt did create a lease,
            // that lease expires unused.
            return await GrantOnceAsync();
        }

        async Task<(ReplyHeader, long, long)> GrantOnceAsync()
        {
            GrantLeaseCommand grant = new(id != 0 ? id : Random.Shared.NextInt64(1, long.MaxValue), Math.Max(ttl, MinTtlSeconds))
            {
                EndsWithLastKey = endsWithLastKey,
            };
            return ((await writes.ExecuteAsync(call, table, grant)).Header, grant.Id, grant.Ttl);
        }
    }

    public async Task<ReplyHeader> RevokeAsync(Call call, ByteString table, long id) =>
        (await writes.ExecuteAsync(call, table, new RevokeLeaseCommand(id, RequiredTerm: 0, GrantIndex: 0))).Header;

    /// <summary>
    /// Grants a lease that ends with its last key, and puts a key with it. The put is validated first, so that an invalid put creates no
    /// lease. If the put fails nevertheless, the lease expires unused.
    /// </summary>
    /// <param name="condition">An optional condition for the put. If it does not hold, the lease is revoked.</param>
    public async ValueTask<WriteResult> PutWithTtlAsync(Call call, ByteString table, TxnOp.Put put, long ttl, Compare? condition = null)
    {
        TableCommand withoutLease = CommandForms.Put(put);
        access.Authorize(call, table, withoutLease);
        RequestValidation.ThrowIfMalformed(table, withoutLease);
        if (!router.MustForward(call))
            RequestValidation.ThrowIfOverLimits(withoutLease, options.LimitsOf(table.DecodeName()));
        (_, long lease, _) = await GrantAsync(call, table, id: 0, ttl, endsWithLastKey: true);
        TxnOp.Put leased = put with { LeaseId = lease };
        WriteResult result = await writes.ExecuteAsync(
            call, table, condition is { } compare ? CommandForms.ConditionalTxn(compare, leased) : CommandForms.Put(leased));
        if (result.Result is TxnResult { Succeeded: false })
            await TryRevokeAsync(call, table, lease);
        return result;
    }

    /// <param name="ids">The lease ids. Must not be empty.</param>
    /// <param name="cancellationToken">Cancel this token to stop waiting for the table's Raft leader before the call's deadline.</param>
    public async Task<LeaseRenewals> RenewAsync(
        Call call, ByteString table, IReadOnlyList<long> ids, CancellationToken cancellationToken = default)
    {
        long startedAt = time.GetTimestamp();
        LeaseRenewals renewals = await RunAsync(
            call, table, RequiredAccess.OnAnyKey(AccessRights.Write, table.DecodeName()),
            async (served, deadline) =>
            {
                freezes.ThrowIfFrozen(served);
                IReadOnlyList<long> allowed =
                    await leaseAccess.GetRenewableAsync(call, served, ids, Lessor.MaxRenewalApplyWait, deadline);
                using CancellationTokenSource cancellation =
                    CancellationTokenSource.CreateLinkedTokenSource(deadline.Token, cancellationToken);
                return await lessor.RenewAsync(served, allowed, deadline.ExpiresAt, cancellation.Token);
            },
            (forwarded, deadline) => ForwardRenewalsAsync(forwarded, ids, deadline));
        // Subtract the duration of the call, because the client counts the TTL from when it receives the reply.
        long elapsedSeconds = call.IsFromSite ? 0 : (long)time.GetElapsedTime(startedAt).TotalSeconds;
        return renewals with { Ttls = [.. renewals.Ttls.Select(ttl => ttl == 0 ? 0 : Math.Max(1, ttl - elapsedSeconds))] };
    }

    /// <summary>
    /// Serves a keep-alive stream until it ends. Renewals that arrive while a request to the table's leader is in flight are batched into
    /// the next request. A renewal therefore takes at most two round trips, no matter how many leases the client has.
    /// </summary>
    /// <param name="receive">Returns the id of the next lease to renew, or null if the client has finished sending.</param>
    /// <param name="send">Sends the reply to a renewal: the lease id and its TTL in seconds. Called in request order.</param>
    public Task KeepAliveAsync(
        Call call, ByteString table, Func<CancellationToken, Task<long?>> receive,
        Func<ReplyHeader, long, long, CancellationToken, Task> send, CancellationToken cancellationToken)
    {
        // Ignore the client's require-leader flag at a follower site, which forwards renewals and needs no local Raft leader. etcd's Go
        // client sets that flag on every keep-alive stream.
        if (leadership.IsLeaderSite)
            return leaders.ServeWhileHasLeaderAsync(call, table, ServeAsync, cancellationToken);
        return ServeAsync(cancellationToken);

        async Task ServeAsync(CancellationToken token)
        {
            Channel<long> received = Channel.CreateBounded<long>(MaxRenewalBatch);
            using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(token);
            Task receiving = PumpKeepAliveIdsAsync(receive, received.Writer, cancellation.Token);
            try
            {
                await ServeKeepAlivesAsync(call, table, received.Reader, send, token);
                await receiving;
            }
            finally
            {
                await cancellation.CancelAsync();
                await receiving.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            }
        }
    }

    public Task<LeaseTtlResult> GetAsync(Call call, ByteString table, long id, bool withKeys) => RunAsync(
        call, table, RequiredAccess.OnAnyKey(AccessRights.Read, table.DecodeName()),
        async (served, deadline) =>
        {
            await leaseAccess.AuthorizeAsync(call, served, AccessRights.Read, [id], deadline);
            TimeSpan remaining = await lessor.GetRemainingAsync(served, id, deadline.Token);
            // The remaining time came from the table's leader. This node can lag, so catch up before reading the lease locally.
            await served.Group.ReadBarrierOrThrowAsync(deadline);
            if (remaining == TimeSpan.Zero || served.Group.Reader.ReadLease(id) is not { } stored)
                return new LeaseTtlResult(served.Header(), GrantedTtl: 0, RemainingTtl: 0, []);
            return new LeaseTtlResult(
                served.Header(), stored.TtlSeconds, (long)remaining.TotalSeconds,
                withKeys ? leaseAccess.AuthorizeAndGetKeys(call, served, id) : []);
        },
        (forwarded, deadline) => leaderSite.GetLeaseAsync(forwarded, id, withKeys, deadline));

    /// <summary>The ids of a table's leases, in the order in which they were granted.</summary>
    public Task<LeaseList> ListAsync(Call call, ByteString table) => RunAsync(
        call, table, RequiredAccess.ReadAll(table.DecodeName()),
        async (served, deadline) =>
        {
            await served.Group.ReadBarrierOrThrowAsync(deadline);
            IEnumerable<TableLease> leases = served.Group.Reader.ReadLeases(withKeys: false).OrderBy(static lease => lease.GrantIndex);
            return new LeaseList(served.Header(), [.. leases.Select(static lease => lease.Id)]);
        },
        leaderSite.ListLeasesAsync);

    private async Task<LeaseRenewals> ForwardRenewalsAsync(ForwardedCall call, IReadOnlyList<long> ids, CallDeadline deadline)
    {
        // This node has checked the session. The leader site need not: it renews no lease from before a history break.
        ForwardedCall shared = call with { IgnoresSession = true, IsRenewal = true };
        bool needsNoWrite = tables.Find(call.Table) is { Group.UnavailableReason: null } table
            && LeaseTimers.NeedNoWrite(table.Group.Reader, ids);
        RenewalRoute route = new(call.Table.DecodeName(), GroupId: 0, call.Caller.JoinNames(), needsNoWrite);
        try
        {
            return await batcher.RenewAsync(
                route, ids, (batch, batchDeadline) => leaderSite.RenewLeasesAsync(shared, batch, batchDeadline), deadline.ExpiresAt,
                deadline.Token);
        }
        catch (Exception e) when (e is OperationCanceledException or ServerException && deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError($"the leader site did not answer in time; {RaftErrors.LocalReadsHint}");
        }
    }

    private async Task TryRevokeAsync(Call call, ByteString table, long id)
    {
        try
        {
            await RevokeAsync(call, table, id);
        }
        catch (ServerException)
        {
            // The lease expires anyway.
        }
    }

    private static async Task PumpKeepAliveIdsAsync(
        Func<CancellationToken, Task<long?>> receive, ChannelWriter<long> received, CancellationToken cancellationToken)
    {
        try
        {
            while (await receive(cancellationToken) is { } id)
                await received.WriteAsync(id, cancellationToken);
        }
        finally
        {
            received.Complete();
        }
    }

    private async Task ServeKeepAlivesAsync(
        Call call, ByteString table, ChannelReader<long> received, Func<ReplyHeader, long, long, CancellationToken, Task> send,
        CancellationToken cancellationToken)
    {
        List<long> ids = [];
        while (ids.Count > 0 || await received.WaitToReadAsync(cancellationToken))
        {
            while (ids.Count < MaxRenewalBatch && received.TryRead(out long id))
                ids.Add(id);
            LeaseRenewals renewals = await RenewAsync(call, table, ids, cancellationToken);
            foreach ((long id, long ttl) in ids.Zip(renewals.Ttls))
                await send(renewals.Header, id, ttl, cancellationToken);
            ids.RemoveRange(0, renewals.Ttls.Count);
        }
    }

    private async Task<T> RunAsync<T>(
        Call call, ByteString table, RequiredAccess required, Func<ServedTable, CallDeadline, Task<T>> runLocally,
        Func<ForwardedCall, CallDeadline, Task<T>> forward)
    {
        access.Authorize(call, required);
        call.BeginLeaseCall(table);
        await sessions.WaitForSessionTableAsync(call, table);
        RequestValidation.ThrowIfTableNameEmpty(table);
        return await router.RunAsync(
            call,
            table,
            async deadline =>
            {
                ServedTable served = gate.GetWritable(await freezes.GetLatestAsync(table, deadline));
                await readOnly.ThrowIfReadOnlyAsync(served, deadline);
                await gate.EnsureFirstRevisionAsync(served, deadline);
                return await runLocally(served, deadline);
            },
            deadline => forward(router.PrepareForwardedCall(call, table), deadline));
    }
}
