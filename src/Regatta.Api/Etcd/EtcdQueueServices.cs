using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Leases;

namespace Regatta.Api.Etcd;

internal sealed class EtcdLockService(EtcdTableIdentity table, LockAndElectionQueue queue, EtcdKvService kv) : Protocol.Etcd.Lock.LockBase
{
    public override async Task<LockResponse> Lock(LockRequest request, ServerCallContext context)
    {
        (ReplyHeader header, LockQueueEntry position) =
            await queue.AcquireAsync(
                IncomingGrpcCall.Of(context), table.Name, request.Name, request.Lease, value: default, leavesOnFailure: true);
        return new LockResponse { Header = table.CreateResponseHeader(header), Key = WireBytes.Wrap(position.Key) };
    }

    public override async Task<UnlockResponse> Unlock(UnlockRequest request, ServerCallContext context) =>
        new() { Header = (await kv.DeleteRange(new DeleteRangeRequest { Key = request.Key }, context)).Header };
}

/// <summary>Implements etcd's Election gRPC service for one table, with the error texts that etcd's clients expect.</summary>
internal sealed class EtcdElectionService(EtcdTableIdentity table, LockAndElectionQueue queue) : Election.ElectionBase
{
    public override async Task<CampaignResponse> Campaign(CampaignRequest request, ServerCallContext context)
    {
        (ReplyHeader header, LockQueueEntry position) =
            await queue.AcquireAsync(
                IncomingGrpcCall.Of(context), table.Name, request.Name, request.Lease, request.Value.Memory, leavesOnFailure: true);
        LeaderKey key =
            new() { Name = request.Name, Key = WireBytes.Wrap(position.Key), Rev = position.CreateRevision, Lease = position.Lease };
        return new CampaignResponse { Header = table.CreateResponseHeader(header), Leader = key };
    }

    public override async Task<ProclaimResponse> Proclaim(ProclaimRequest request, ServerCallContext context)
    {
        if (await queue.ProclaimAsync(
            IncomingGrpcCall.Of(context), table.Name, ToQueuePosition(request.Leader), request.Value.Memory) is { } header)
            return new ProclaimResponse { Header = table.CreateResponseHeader(header) };
        throw new ServerException(ErrorKind.Unknown, "election: not leader");
    }

    public override async Task<LeaderResponse> Leader(LeaderRequest request, ServerCallContext context)
    {
        if (await queue.GetHolderAsync(IncomingGrpcCall.Of(context), table.Name, request.Name) is not (var header, { } leader))
            throw new ServerException(ErrorKind.Unknown, "election: no leader");
        return ToLeaderResponse(header, leader);
    }

    public override async Task Observe(LeaderRequest request, IServerStreamWriter<LeaderResponse> responseStream, ServerCallContext context)
    {
        await foreach ((ReplyHeader header, KeyRecord leader) in queue.ObserveAsync(IncomingGrpcCall.Of(context), table.Name, request.Name))
            await responseStream.WriteAsync(ToLeaderResponse(header, leader), context.CancellationToken);
    }

    public override async Task<ResignResponse> Resign(ResignRequest request, ServerCallContext context) =>
        new()
        {
            Header =
            table.CreateResponseHeader(await queue.LeaveAsync(IncomingGrpcCall.Of(context), table.Name, ToQueuePosition(request.Leader)))
        };

    private static LockQueueEntry ToQueuePosition(LeaderKey? key)
    {
        if (key is null)
            throw ServerError.Invalid("\"leader\" field must be provided").ToException();
        return new(key.Key.Memory, key.Rev, key.Lease);
    }

    private LeaderResponse ToLeaderResponse(ReplyHeader header, KeyRecord leader) =>
        new() { Header = table.CreateResponseHeader(header), Kv = EtcdResponseMapper.ToKeyValue(leader) };
}
