using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Leases;

namespace Regatta.Api.Etcd;

/// <summary>Implements etcd's Lease gRPC service for one table.</summary>
internal sealed class EtcdLeaseService(EtcdTable table, LeaseOperations leases, OpenStreams streams) : Lease.LeaseBase
{
    public override async Task<LeaseGrantResponse> LeaseGrant(LeaseGrantRequest request, ServerCallContext context)
    {
        (ReplyHeader header, long id, long ttl) = await leases.GrantAsync(GrpcCall.Of(context), table.Name, request.ID, request.TTL);
        return new LeaseGrantResponse { Header = table.Header(header), ID = id, TTL = ttl };
    }

    public override async Task<LeaseRevokeResponse> LeaseRevoke(LeaseRevokeRequest request, ServerCallContext context) =>
        new() { Header = table.Header(await leases.RevokeAsync(GrpcCall.Of(context), table.Name, request.ID)) };

    public override Task LeaseKeepAlive(
        IAsyncStreamReader<LeaseKeepAliveRequest> requestStream, IServerStreamWriter<LeaseKeepAliveResponse> responseStream,
        ServerCallContext context) => streams.RunAsync(context, open => leases.KeepAliveAsync(
            GrpcCall.Of(context),
            table.Name,
            async token => await requestStream.MoveNext(token) ? requestStream.Current.ID : null,
            (header, id, ttl, token) => responseStream.WriteAsync(Renewed(header, id, ttl), token),
            open));

    /// <summary>Handles a keep-alive forwarded by a follower site: renews the given leases and returns their TTLs.</summary>
    public async Task<Protocol.V1Ext.EtcdReply> KeepAliveAsync(IReadOnlyList<long> ids, ServerCallContext context)
    {
        LeaseRenewals renewed = await leases.RenewAsync(GrpcCall.Of(context), table.Name, ids);
        return new() { LeaseKeepAlive = Renewed(renewed.Header, ids[0], renewed.Ttls[0]), MoreTtls = { renewed.Ttls.Skip(1) } };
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

    private LeaseKeepAliveResponse Renewed(ReplyHeader header, long id, long ttl) =>
        new() { Header = table.Header(header), ID = id, TTL = ttl };
}
