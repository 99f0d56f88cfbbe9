using Grpc.Core;
using Regatta.Protocol.Etcd;
using Regatta.Protocol.V1Ext;

namespace Regatta.Node;

/// <summary>Makes calls of etcd's API at the site that leads: this one, or another. Thread-safe.</summary>
internal sealed class EtcdForwarding(EtcdTable table, ForwardedWrites writes, SiteLeadership leadership, LeaderSiteChange change)
{
    /// <summary>While the leader site changes the call is repeated. If another site leads, the answer comes when this node has applied what was written there.</summary>
    /// <param name="here">Makes the call at this site.</param>
    /// <param name="call">The same call, for another site.</param>
    /// <param name="reply">The answer in that of another site.</param>
    /// <param name="isLocal">This site can answer it in any case.</param>
    /// <exception cref="RpcException">As the leader site answers it, or it cannot be reached.</exception>
    public Task<TReply> RunAsync<TReply>(Func<Task<TReply>> here, Func<EtcdCall> call, Func<EtcdReply, TReply> reply, ServerCallContext context, bool isLocal = false) =>
        change.RepeatAsync(async () => leadership.Leads || isLocal ? await here() : reply(await CallAsync(call(), context)), context);

    private async Task<EtcdReply> CallAsync(EtcdCall call, ServerCallContext context)
    {
        call.Table = table.Key;
        bool writesKeys = call.CallCase is EtcdCall.CallOneofCase.Put or EtcdCall.CallOneofCase.DeleteRange or EtcdCall.CallOneofCase.Txn or EtcdCall.CallOneofCase.LeaseRevoke;
        EtcdReply reply = await writes.RunAsync(
            table.Key, (leader, options) => new Protocol.V1Ext.Etcd.EtcdClient(leader).CallAsync(call, options), static reply => reply.Header, context, waits: writesKeys);
        return reply.Error is { } error ? throw new RpcException(new Status((StatusCode)error.Code, error.Message)) : reply;
    }
}

/// <summary>At the leader site: the calls that other sites forward.</summary>
internal sealed class EtcdForwardedService(EtcdServices services, SiteLeadership leadership, ForwardedWriteCheck check, SessionCalls sessions) : Protocol.V1Ext.Etcd.EtcdBase
{
    private static readonly Rejection NoCall = Rejection.Invalid("the message has no call that this version knows");

    public override Task<EtcdReply> Call(EtcdCall request, ServerCallContext context) =>
        sessions.RunAsync(request.Table, _ => LedAsync(request, context), static reply => reply.Header, context);

    private async Task<EtcdReply> LedAsync(EtcdCall call, ServerCallContext context)
    {
        if (FollowedState.Read(context) is { } state)
            await check.ThrowUnlessSharedAsync(call.Table, state, context);
        EtcdTable table = services.Table(call.Table.ToStringUtf8());
        // As the call's own status, so that the other site tries the next node.
        table.ThrowUnlessServed();
        try
        {
            EtcdReply reply = leadership.Leads ? await RunAsync(call, services.Kv(table), services.Leases(table), context) : throw new NotLeadingException();
            reply.Header = table.SiteHeader();
            return reply;
        }
        catch (NotLeadingException)
        {
            NotLeadingException.Mark(context);
            throw;
        }
        catch (RpcException e)
        {
            return new EtcdReply { Header = table.SiteHeader(), Error = new EtcdError { Code = (int)e.StatusCode, Message = e.Status.Detail } };
        }
    }

    private static async Task<EtcdReply> RunAsync(EtcdCall call, KV.KVBase kv, EtcdLeaseService leases, ServerCallContext context) => call.CallCase switch
    {
        EtcdCall.CallOneofCase.Range => new EtcdReply { Range = await kv.Range(call.Range, context) },
        EtcdCall.CallOneofCase.Put => new EtcdReply { Put = await kv.Put(call.Put, context) },
        EtcdCall.CallOneofCase.DeleteRange => new EtcdReply { DeleteRange = await kv.DeleteRange(call.DeleteRange, context) },
        EtcdCall.CallOneofCase.Txn => new EtcdReply { Txn = await kv.Txn(call.Txn, context) },
        EtcdCall.CallOneofCase.Compact => new EtcdReply { Compact = await kv.Compact(call.Compact, context) },
        EtcdCall.CallOneofCase.LeaseGrant => new EtcdReply { LeaseGrant = await leases.LeaseGrant(call.LeaseGrant, context) },
        EtcdCall.CallOneofCase.LeaseRevoke => new EtcdReply { LeaseRevoke = await leases.LeaseRevoke(call.LeaseRevoke, context) },
        EtcdCall.CallOneofCase.LeaseKeepAlive => new EtcdReply { LeaseKeepAlive = await leases.KeepAliveAsync(call.LeaseKeepAlive, context) },
        EtcdCall.CallOneofCase.LeaseTimeToLive => new EtcdReply { LeaseTimeToLive = await leases.LeaseTimeToLive(call.LeaseTimeToLive, context) },
        EtcdCall.CallOneofCase.LeaseLeases => new EtcdReply { LeaseLeases = await leases.LeaseLeases(call.LeaseLeases, context) },
        _ => throw NoCall.ToException(),
    };
}
