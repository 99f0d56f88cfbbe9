using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Leases;

namespace Regatta.Api.Etcd;

/// <summary>Implements etcd's Lock gRPC service for one table.</summary>
internal sealed class EtcdLockService(EtcdTable table, WaitQueue queue, EtcdKvService kv) : Protocol.Etcd.Lock.LockBase
{
    public override async Task<LockResponse> Lock(LockRequest request, ServerCallContext context)
    {
        (ReplyHeader header, QueuePlace place) =
            await queue.WaitAsync(GrpcCall.Of(context), table.Name, request.Name, request.Lease, value: default, leavesOnFailure: true);
        return new LockResponse { Header = table.Header(header), Key = WireBytes.Bytes(place.Key) };
    }

    public override async Task<UnlockResponse> Unlock(UnlockRequest request, ServerCallContext context) =>
        new() { Header = (await kv.DeleteRange(new DeleteRangeRequest { Key = request.Key }, context)).Header };
}

/// <summary>Implements etcd's Election gRPC service for one table, with the error texts that etcd's clients expect.</summary>
internal sealed class EtcdElectionService(EtcdTable table, WaitQueue queue) : Election.ElectionBase
{
    public override async Task<CampaignResponse> Campaign(CampaignRequest request, ServerCallContext context)
    {
        (ReplyHeader header, QueuePlace place) =
            await queue.WaitAsync(
                GrpcCall.Of(context), table.Name, request.Name, request.Lease, request.Value.Memory, leavesOnFailure: true);
        LeaderKey key = new() { Name = request.Name, Key = WireBytes.Bytes(place.Key), Rev = place.CreateRevision, Lease = place.Lease };
        return new CampaignResponse { Header = table.Header(header), Leader = key };
    }

    public override async Task<ProclaimResponse> Proclaim(ProclaimRequest request, ServerCallContext context) =>
        await queue.ProclaimAsync(GrpcCall.Of(context), table.Name, Place(request.Leader), request.Value.Memory) is { } header
            ? new ProclaimResponse { Header = table.Header(header) }
            : throw new ServerException(ErrorKind.Unknown, "election: not leader");

    public override async Task<LeaderResponse> Leader(LeaderRequest request, ServerCallContext context) =>
        await queue.FirstAsync(GrpcCall.Of(context), table.Name, request.Name) is (var header, { } first)
            ? Leader(header, first)
            : throw new ServerException(ErrorKind.Unknown, "election: no leader");

    public override async Task Observe(LeaderRequest request, IServerStreamWriter<LeaderResponse> responseStream, ServerCallContext context)
    {
        await foreach ((ReplyHeader header, KeyRecord first) in queue.ObserveAsync(GrpcCall.Of(context), table.Name, request.Name))
            await responseStream.WriteAsync(Leader(header, first), context.CancellationToken);
    }

    public override async Task<ResignResponse> Resign(ResignRequest request, ServerCallContext context) =>
        new() { Header = table.Header(await queue.LeaveAsync(GrpcCall.Of(context), table.Name, Place(request.Leader))) };

    private static QueuePlace Place(LeaderKey? key) =>
        key is null
            ? throw ServerError.Invalid("\"leader\" field must be provided").ToException()
            : new(key.Key.Memory, key.Rev, key.Lease);

    private LeaderResponse Leader(ReplyHeader header, KeyRecord first) =>
        new() { Header = table.Header(header), Kv = EtcdReplies.Pair(first) };
}
