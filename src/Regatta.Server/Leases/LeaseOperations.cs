using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Members;
using Regatta.Server.Options;
using Regatta.Server.Routing;
using Regatta.Server.Sites;
using Regatta.Server.Writes;

namespace Regatta.Server.Leases;

/// <summary>
/// Serves the clients' lease calls (grant, revoke, renew, inspect, list), from any API and at any site. Granting and revoking are writes.
/// The <see cref="Lessor"/> on the table's Raft leader at the leader site tracks expiry. Times are in seconds. Thread-safe.
/// </summary>
internal sealed class LeaseOperations(
    Authorizer access, WritePipeline writes, Sessions sessions, Router router, IForwarder leaderSite, Lessor lessor, SiteRpc rpc,
    ServedTables tables, SiteLeadership leadership, LeaseAccess leaseAccess, ServerOptions options, TimeProvider time)
{
    /// <summary>As in etcd: a shorter lease would end during an election.</summary>
    private const long ShortestTtl = 2;
    private const long LongestTtl = 9_000_000_000;

    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    /// <param name="id">0: a random one.</param>
    /// <param name="ttl">A shorter one than 2 is raised to that.</param>
    public async Task<(ReplyHeader Header, long Id, long Ttl)> GrantAsync(Call call, ByteString table, long id, long ttl)
    {
        GrantLeaseCommand grant = new(id != 0 ? id : Random.Shared.NextInt64(1, long.MaxValue), Math.Max(ttl, ShortestTtl));
        if (ttl > LongestTtl)
            throw new ServerException(ErrorKind.LeaseTtlTooLarge, $"ttl_seconds must be at most {LongestTtl}");
        return ((await writes.ExecuteAsync(call, table, grant)).Header, grant.Id, grant.Ttl);
    }

    /// <summary>Ends a lease and deletes its keys.</summary>
    public async Task<ReplyHeader> RevokeAsync(Call call, ByteString table, long id) =>
        (await writes.ExecuteAsync(call, table, new RevokeLeaseCommand(id, Term: 0, Granted: 0))).Header;

    /// <summary>
    /// Puts a key with a new lease of its own. A put that this site must refuse gets no lease. A follower site does not know the leader
    /// site's limits: if the put exceeds them, its lease expires without a key.
    /// </summary>
    public async ValueTask<WriteResult> PutWithTtlAsync(Call call, ByteString table, TxnOp.Put put, long ttl)
    {
        TableCommand withoutLease = Commands.Put(put);
        access.Authorize(call, table, withoutLease);
        Validation.ThrowOnForm(table, withoutLease);
        if (!router.Forwards(call))
            Validation.ThrowOnLimits(withoutLease, options.Limits);
        (_, long lease, _) = await GrantAsync(call, table, id: 0, ttl);
        return await writes.ExecuteAsync(call, table, Commands.Put(put with { Lease = lease }));
    }

    /// <summary>Gives a lease its full time again.</summary>
    public async Task<LeaseResult> RenewAsync(Call call, ByteString table, long id)
    {
        long asked = time.GetTimestamp();
        LeaseResult renewed = await RunAsync(
            call, table, RequiredAccess.Any(AccessRights.Write, table.ToStringUtf8()),
            async (here, deadline) =>
            {
                await leaseAccess.AuthorizeAsync(call, here, AccessRights.Write, id, deadline);
                long left = (long)Math.Ceiling((await LeftAsync(here, id, renews: true, deadline.Token)).TotalSeconds);
                return new LeaseResult(here.Header(), left, left, []);
            },
            (forwarded, deadline) => leaderSite.RenewLeaseAsync(forwarded, id, deadline));
        // The holder counts from when it has the answer.
        return call.IsFromSite || renewed.Left <= 1
            ? renewed
            : renewed with { Left = Math.Max(1, renewed.Left - (long)time.GetElapsedTime(asked).TotalSeconds) };
    }

    public Task<LeaseResult> GetAsync(Call call, ByteString table, long id, bool withKeys) => RunAsync(
        call, table, RequiredAccess.Any(AccessRights.Read, table.ToStringUtf8()),
        async (here, deadline) =>
        {
            await leaseAccess.AuthorizeAsync(call, here, AccessRights.Read, id, deadline);
            TimeSpan left = await LeftAsync(here, id, renews: false, deadline.Token);
            // The table's leader has answered after everything that was committed before; this node may lag.
            await here.Group.BarrierAsync(deadline);
            return left > TimeSpan.Zero && here.Group.Reader.ReadLeases(withKeys).FirstOrDefault(lease => lease.Id == id) is { } found
                ? new LeaseResult(
                    here.Header(), found.Ttl, (long)left.TotalSeconds, withKeys ? leaseAccess.Readable(call, here, found) : [])
                : new LeaseResult(here.Header(), Ttl: 0, Left: 0, []);
        },
        (forwarded, deadline) => leaderSite.GetLeaseAsync(forwarded, id, withKeys, deadline));

    public Task<LeaseList> ListAsync(Call call, ByteString table) => RunAsync(
        call, table, RequiredAccess.ReadAll(table.ToStringUtf8()),
        async (here, deadline) =>
        {
            await here.Group.BarrierAsync(deadline);
            return new LeaseList(here.Header(), [.. here.Group.Reader.ReadLeases(withKeys: false).Select(static lease => lease.Id)]);
        },
        leaderSite.ListLeasesAsync);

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
                ServedTable found = leadership.Writable(tables.Get(table));
                await leadership.TakeFirstRevisionAsync(found, deadline);
                return await here(found, deadline);
            },
            deadline => there(router.Prepare(call, table), deadline));
    }

    /// <summary>Asks the node that leads the table, see <see cref="Lessor.LeftAsync"/>.</summary>
    private async Task<TimeSpan> LeftAsync(ServedTable table, long id, bool renews, CancellationToken deadline)
    {
        NodeRequest request =
            new() { LeaseTime = new LeaseTimeRequest { Table = ByteString.CopyFromUtf8(table.Name), Id = id, Renews = renews } };
        try
        {
            while (true)
            {
                long leader = table.Group.LeaderNodeId;
                if (leader == options.RaftNodeId && await lessor.LeftAsync(table, id, renews, deadline) is { } left)
                    return left;
                if (leader != options.RaftNodeId && leader != 0
                    && await rpc.TryAskAsync(leader, request, PeerTimeout, deadline) is { LeaseTime: { } answer })
                    return TimeSpan.FromMilliseconds(answer.LeftMs);
                await Task.Delay(RetryDelay, time, deadline);
                // After a change of the leader site no lessor of this site answers any more.
                leadership.Writable(table);
            }
        }
        catch (OperationCanceledException) when (deadline.IsCancellationRequested)
        {
            throw Lessor.NoLeader.ToException();
        }
    }
}
