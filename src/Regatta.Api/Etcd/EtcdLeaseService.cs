using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Leases;

namespace Regatta.Api.Etcd;

/// <summary>Implements etcd's Lease gRPC service for one table.</summary>
internal sealed class EtcdLeaseService(EtcdTable table, LeaseOperations leases) : Lease.LeaseBase
{
    public override async Task<LeaseGrantResponse> LeaseGrant(LeaseGrantRequest request, ServerCallContext context)
    {
        (ReplyHeader header, long id, long ttl) = await leases.GrantAsync(GrpcCall.Of(context), table.Name, request.ID, request.TTL);
        return new LeaseGrantResponse { Header = table.Header(header), ID = id, TTL = ttl };
    }

    public override async Task<LeaseRevokeResponse> LeaseRevoke(LeaseRevokeRequest request, ServerCallContext context) =>
        new() { Header = table.Header(await leases.RevokeAsync(GrpcCall.Of(context), table.Name, request.ID)) };

    public override async Task LeaseKeepAlive(
        IAsyncStreamReader<LeaseKeepAliveRequest> requestStream, IServerStreamWriter<LeaseKeepAliveResponse> responseStream,
        ServerCallContext context)
    {
        while (await requestStream.MoveNext(context.CancellationToken))
            await responseStream.WriteAsync(await KeepAliveAsync(requestStream.Current, context), context.CancellationToken);
    }

    /// <summary>One request of <see cref="LeaseKeepAlive"/>.</summary>
    public async Task<LeaseKeepAliveResponse> KeepAliveAsync(LeaseKeepAliveRequest request, ServerCallContext context)
    {
        LeaseResult renewed = await leases.RenewAsync(GrpcCall.Of(context), table.Name, request.ID);
        return new LeaseKeepAliveResponse { Header = table.Header(renewed.Header), ID = request.ID, TTL = renewed.Left };
    }

    public override async Task<LeaseTimeToLiveResponse> LeaseTimeToLive(LeaseTimeToLiveRequest request, ServerCallContext context)
    {
        LeaseResult found = await leases.GetAsync(GrpcCall.Of(context), table.Name, request.ID, request.Keys);
        return new LeaseTimeToLiveResponse
        {
            Header = table.Header(found.Header),
            ID = request.ID,
            TTL = found.Ttl > 0 ? found.Left : -1,
            GrantedTTL = found.Ttl,
            Keys = { found.Keys.Select(WireBytes.Bytes) },
        };
    }

    public override async Task<LeaseLeasesResponse> LeaseLeases(LeaseLeasesRequest request, ServerCallContext context)
    {
        LeaseList all = await leases.ListAsync(GrpcCall.Of(context), table.Name);
        return new LeaseLeasesResponse
        {
            Header = table.Header(all.Header),
            Leases = { all.Ids.Select(static id => new LeaseStatus { ID = id }) },
        };
    }
}
