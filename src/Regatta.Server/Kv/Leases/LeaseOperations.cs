using System.Threading.Channels;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Options;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Routing;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// Serves the clients' lease calls (grant, revoke, renew, inspect, list), from any API and at any site. Granting and revoking are writes.
/// The <see cref="Lessor"/> on the table's Raft leader at the leader site tracks expiry. Times are in seconds. Thread-safe.
/// </summary>
internal sealed class LeaseOperations(
    Authorizer access, WritePipeline writes, Sessions sessions, Router router, IForwarder leaderSite, Lessor lessor, SiteRpc rpc,
    ServedTables tables, SiteLeadership leadership, WriteGate gate, LeaseAccess leaseAccess, LeaderPresence leaders, ReadOnlyCheck readOnly,
    GroupLeaders elections, ServerOptions options, TimeProvider time)
{
    /// <summary>The minimum TTL in seconds, as in etcd. A shorter lease could expire during a leader election.</summary>
    private const long ShortestTtl = 2;

    public const long LongestTtl = 9_000_000_000;

    /// <summary>Maximum number of renewals from one stream that are batched into one request to the table's leader.</summary>
    private const int RenewalsAtOnce = 8192;

    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    /// <summary>Grants a lease, and returns its id and actual TTL.</summary>
    /// <param name="id">The lease id, or 0 to choose a random id.</param>
    /// <param name="ttl">The TTL in seconds. Values below 2 are raised to 2.</param>
    public async Task<(ReplyHeader Header, long Id, long Ttl)> GrantAsync(Call call, ByteString table, long id, long ttl)
    {
        if (ttl > LongestTtl)
            throw new ServerException(ErrorKind.LeaseTtlTooLarge, $"ttl_seconds must be at most {LongestTtl}");
        try
        {
            return await OnceAsync();
        }
        catch (ServerException e) when (id == 0 && e.Error.Kind == ErrorKind.ProposalLost)
        {
            // Retry with a new id, because etcd clients expect a grant to survive a leader change. If the first attempt did create a lease,
            // that lease expires unused.
            return await OnceAsync();
        }

        async Task<(ReplyHeader, long, long)> OnceAsync()
        {
            GrantLeaseCommand grant = new(id != 0 ? id : Random.Shared.NextInt64(1, long.MaxValue), Math.Max(ttl, ShortestTtl));
            return ((await writes.ExecuteAsync(call, table, grant)).Header, grant.Id, grant.Ttl);
        }
    }

    /// <summary>Ends a lease and deletes its keys.</summary>
    public async Task<ReplyHeader> RevokeAsync(Call call, ByteString table, long id) =>
        (await writes.ExecuteAsync(call, table, new RevokeLeaseCommand(id, Term: 0, Granted: 0))).Header;

    /// <summary>
    /// Grants a new lease and puts a key with it. The put is validated first, so that an invalid put creates no lease. A follower site
    /// cannot check the leader site's size limits; if the put exceeds them, the lease expires unused.
    /// </summary>
    /// <param name="condition">An optional condition for the put. If it does not hold, the lease expires unused.</param>
    public async ValueTask<WriteResult> PutWithTtlAsync(Call call, ByteString table, TxnOp.Put put, long ttl, Compare? condition = null)
    {
        TableCommand withoutLease = Commands.Put(put);
        access.Authorize(call, table, withoutLease);
        Validation.ThrowOnForm(table, withoutLease);
        if (!router.Forwards(call))
            Validation.ThrowOnLimits(withoutLease, options.LimitsOf(table.ToStringUtf8()));
        (_, long lease, _) = await GrantAsync(call, table, id: 0, ttl);
        TxnOp.Put leased = put with { Lease = lease };
        return await writes.ExecuteAsync(call, table, condition is { } compare ? Commands.If(compare, leased) : Commands.Put(leased));
    }

    /// <summary>Renews leases, resetting each to its full TTL.</summary>
    /// <param name="ids">The lease ids. Must not be empty.</param>
    /// <param name="patience">Cancel this token to stop waiting for the table's Raft leader before the call's deadline.</param>
    public async Task<LeaseRenewals> RenewAsync(Call call, ByteString table, IReadOnlyList<long> ids, CancellationToken patience = default)
    {
        long asked = time.GetTimestamp();
        LeaseRenewals renewed = await RunAsync(
            call, table, RequiredAccess.Any(AccessRights.Write, table.ToStringUtf8()),
            async (here, deadline) =>
            {
                IReadOnlyList<long> allowed = await leaseAccess.RenewableAsync(call, here, ids, deadline);
                using CancellationTokenSource waiting = CancellationTokenSource.CreateLinkedTokenSource(deadline.Token, patience);
                TimeSpan[] left = await LeftAsync(here, allowed, renews: true, waiting.Token);
                return new LeaseRenewals(here.Header(), [.. left.Select(static one => (long)Math.Ceiling(one.TotalSeconds))]);
            },
            (forwarded, deadline) => leaderSite.RenewLeasesAsync(forwarded, ids, deadline));
        // Subtract the duration of the call, because the client counts the TTL from when it receives the reply.
        long passed = call.IsFromSite ? 0 : (long)time.GetElapsedTime(asked).TotalSeconds;
        return renewed with { Ttls = [.. renewed.Ttls.Select(ttl => ttl == 0 ? 0 : Math.Max(1, ttl - passed))] };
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
        return leadership.Leads ? leaders.WhileLedAsync(call, table, ServeAsync, cancellationToken) : ServeAsync(cancellationToken);

        async Task ServeAsync(CancellationToken token)
        {
            Channel<long> received = Channel.CreateBounded<long>(RenewalsAtOnce);
            using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(token);
            Task receiving = ReceiveAsync(receive, received.Writer, ending.Token);
            try
            {
                await RenewAllAsync(call, table, received.Reader, send, token);
                await receiving;
            }
            finally
            {
                await ending.CancelAsync();
                await receiving.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            }
        }
    }

    public Task<LeaseResult> GetAsync(Call call, ByteString table, long id, bool withKeys) => RunAsync(
        call, table, RequiredAccess.Any(AccessRights.Read, table.ToStringUtf8()),
        async (here, deadline) =>
        {
            await leaseAccess.AuthorizeAsync(call, here, AccessRights.Read, [id], deadline);
            TimeSpan left = (await LeftAsync(here, [id], renews: false, deadline.Token))[0];
            // The remaining time came from the table's leader. This node can lag, so catch up before reading the lease locally.
            await here.Group.BarrierAsync(deadline);
            return left > TimeSpan.Zero && here.Group.Reader.ReadLeases(withKeys).FirstOrDefault(lease => lease.Id == id) is { } found
                ? new LeaseResult(
                    here.Header(), found.Ttl, (long)left.TotalSeconds, withKeys ? leaseAccess.Readable(call, here, found) : [])
                : new LeaseResult(here.Header(), Ttl: 0, Left: 0, []);
        },
        (forwarded, deadline) => leaderSite.GetLeaseAsync(forwarded, id, withKeys, deadline));

    /// <summary>The ids of a table's leases, in the order in which they were granted.</summary>
    public Task<LeaseList> ListAsync(Call call, ByteString table) => RunAsync(
        call, table, RequiredAccess.ReadAll(table.ToStringUtf8()),
        async (here, deadline) =>
        {
            await here.Group.BarrierAsync(deadline);
            IEnumerable<TableLease> all = here.Group.Reader.ReadLeases(withKeys: false).OrderBy(static lease => lease.Granted);
            return new LeaseList(here.Header(), [.. all.Select(static lease => lease.Id)]);
        },
        leaderSite.ListLeasesAsync);

    private static async Task ReceiveAsync(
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

    private async Task RenewAllAsync(
        Call call, ByteString table, ChannelReader<long> received, Func<ReplyHeader, long, long, CancellationToken, Task> send,
        CancellationToken cancellationToken)
    {
        List<long> ids = [];
        while (ids.Count > 0 || await received.WaitToReadAsync(cancellationToken))
        {
            while (ids.Count < RenewalsAtOnce && received.TryRead(out long id))
                ids.Add(id);
            LeaseRenewals renewed = await RenewAsync(call, table, ids, cancellationToken);
            foreach ((long id, long ttl) in ids.Zip(renewed.Ttls))
                await send(renewed.Header, id, ttl, cancellationToken);
            ids.RemoveRange(0, renewed.Ttls.Count);
        }
    }

    private async Task<T> RunAsync<T>(
        Call call, ByteString table, RequiredAccess required, Func<ServedTable, CallDeadline, Task<T>> here,
        Func<ForwardedCall, CallDeadline, Task<T>> there)
    {
        access.Authorize(call, required);
        await sessions.BeginAsync(call, table);
        Validation.ThrowIfEmpty(table);
        return await router.RunAsync(
            call,
            table,
            async deadline =>
            {
                ServedTable found = gate.GetWritable(tables.Get(table));
                await readOnly.ThrowIfReadOnlyAsync(found, deadline);
                await gate.EnsureFirstRevisionAsync(found, deadline);
                return await here(found, deadline);
            },
            deadline => there(router.Prepare(call, table), deadline));
    }

    /// <summary>
    /// Gets the remaining time of each lease from the table's Raft leader, retrying until the deadline. See <see cref="Lessor.LeftAsync"/>.
    /// </summary>
    /// <param name="renews">Whether to reset the leases to their full TTL first.</param>
    private async Task<TimeSpan[]> LeftAsync(ServedTable table, IReadOnlyList<long> ids, bool renews, CancellationToken deadline)
    {
        NodeRequest request = new()
        {
            LeaseTime = new() { Table = ByteString.CopyFromUtf8(table.Name), Ids = { ids }, Renews = renews },
        };
        try
        {
            while (true)
            {
                NextChange next = new();
                next.Of(elections.Changed, leadership.Changed);
                long leader = table.Group.LeaderNodeId;
                if (leader == options.RaftNodeId && await lessor.LeftAsync(table, ids, renews, deadline) is { } left)
                    return left;
                if (leader != options.RaftNodeId && leader != 0
                    && await rpc.TryAskAsync(leader, request, PeerTimeout, deadline) is { LeaseTime: { } answer })
                    return [.. answer.LeftMs.Select(static ms => TimeSpan.FromMilliseconds(ms))];
                await next.WaitAsync(leader == 0 ? NextChange.Unsignalled : RetryDelay, time, deadline);
                deadline.ThrowIfCancellationRequested();
                // Stop retrying if this site is no longer the leader site, because no node here could answer. Writable throws in that case.
                gate.ThrowUnlessWritable(table);
            }
        }
        catch (OperationCanceledException) when (deadline.IsCancellationRequested)
        {
            throw ServerError.NoLeader.ToException();
        }
    }
}
