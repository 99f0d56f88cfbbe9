using Grpc.Core;
using Regatta.Protocol.Etcd;

namespace Regatta.Node;

/// <summary>etcd's lock service for one table.</summary>
internal sealed class EtcdLockService(EtcdQueue queue, KV.KVBase kv) : Protocol.Etcd.Lock.LockBase
{
    public override async Task<LockResponse> Lock(LockRequest request, ServerCallContext context)
    {
        (ResponseHeader header, LeaderKey key) = await queue.WaitAsync(request.Name, request.Lease, Google.Protobuf.ByteString.Empty, leavesOnFailure: true, context);
        return new LockResponse { Header = header, Key = key.Key };
    }

    public override async Task<UnlockResponse> Unlock(UnlockRequest request, ServerCallContext context) =>
        new() { Header = (await kv.DeleteRange(new DeleteRangeRequest { Key = request.Key }, context)).Header };
}

/// <summary>etcd's election service for one table.</summary>
internal sealed class EtcdElectionService(EtcdQueue queue, EtcdTable table) : Election.ElectionBase
{
    // The errors that etcd's clients know.
    private static readonly Rejection NoLeader = new(StatusCode.Unknown, "election: no leader");
    private static readonly Rejection NotLeader = new(StatusCode.Unknown, "election: not leader");
    private static readonly Rejection NoKey = Rejection.Invalid("\"leader\" field must be provided");

    public override async Task<CampaignResponse> Campaign(CampaignRequest request, ServerCallContext context)
    {
        (ResponseHeader header, LeaderKey key) = await queue.WaitAsync(request.Name, request.Lease, request.Value, leavesOnFailure: true, context);
        return new CampaignResponse { Header = header, Leader = key };
    }

    public override async Task<ProclaimResponse> Proclaim(ProclaimRequest request, ServerCallContext context) =>
        new() { Header = await queue.ProclaimAsync(request.Leader ?? throw NoKey.ToException(), request.Value, context) ?? throw NotLeader.ToException() };

    public override async Task<LeaderResponse> Leader(LeaderRequest request, ServerCallContext context)
    {
        RangeResponse first = await queue.ReadAsync(request.Name, until: 0, context);
        return first.Kvs is [var leader] ? new LeaderResponse { Header = first.Header, Kv = leader } : throw NoLeader.ToException();
    }

    public override async Task Observe(LeaderRequest request, IServerStreamWriter<LeaderResponse> responseStream, ServerCallContext context)
    {
        KeyValue? last = null;
        while (true)
        {
            RangeResponse first = await queue.ReadAsync(request.Name, until: 0, context);
            if (first.Kvs is [var leader] && !leader.Equals(last))
                await responseStream.WriteAsync(new LeaderResponse { Header = first.Header, Kv = last = leader }, context.CancellationToken);
            await table.ReachesAsync(first.Header.Revision + 1, context.CancellationToken);
        }
    }

    public override async Task<ResignResponse> Resign(ResignRequest request, ServerCallContext context) =>
        new() { Header = await queue.LeaveAsync(request.Leader ?? throw NoKey.ToException(), context) };
}
