using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Leases;

namespace Regatta.Api.Etcd;

internal sealed class EtcdLeaseService(EtcdTableIdentity table, LeaseOperations leases, StreamShutdownCanceller streams) : Lease.LeaseBase
{
    public override Task<LeaseGrantResponse> LeaseGrant(LeaseGrantRequest request, ServerCallContext context) =>
        GrantAsync(request, endsWithLastKey: false, context);

    public async Task<LeaseGrantResponse> GrantAsync(LeaseGrantRequest request, bool endsWithLastKey, ServerCallContext context)
    {
        (ReplyHeader header, long id, long ttl) =
            await leases.GrantAsync(IncomingGrpcCall.Of(context), table.Name, request.ID, request.TTL, endsWithLastKey);
        return new LeaseGrantResponse { Header = table.CreateResponseHeader(header), ID = id, TTL = ttl };
    }

    public override async Task<LeaseRevokeResponse> LeaseRevoke(LeaseRevokeRequest request, ServerCallContext context) =>
        new() { Header = table.CreateResponseHeader(await leases.RevokeAsync(IncomingGrpcCall.Of(context), table.Name, request.ID)) };

    public override async Task LeaseKeepAlive(
        IAsyncStreamReader<LeaseKeepAliveRequest> requestStream, IServerStreamWriter<LeaseKeepAliveResponse> responseStream,
        ServerCallContext context)
    {
        ClientConnection connection = CallMemoryTracker.Of(context).Connection;
        await connection.WaitForRenewalCallAsync(context.CancellationToken);
        await streams.RunAsync(
            context, token => leases.KeepAliveAsync(IncomingGrpcCall.Of(context), table.Name, ReceiveAsync, SendAsync, token));

        async Task<long?> ReceiveAsync(CancellationToken token)
        {
            if (!await requestStream.MoveNext(token))
                return null;
            await connection.WaitForRenewalMessageAsync(token);
            return requestStream.Current.ID;
        }

        Task SendAsync(ReplyHeader header, long id, long ttl, CancellationToken token) =>
            responseStream.WriteAsync(KeepAliveResponse(header, id, ttl), token);
    }

    /// <summary>Handles a keep-alive forwarded by a follower site: renews the given leases and returns their TTLs.</summary>
    public async Task<Protocol.V1Ext.EtcdReply> KeepAliveAsync(IReadOnlyList<long> ids, ServerCallContext context)
    {
        LeaseRenewals renewals = await leases.RenewAsync(IncomingGrpcCall.Of(context), table.Name, ids);
        return new()
        {
            LeaseKeepAlive = KeepAliveResponse(renewals.Header, ids[0], renewals.Ttls[0]),
            MoreTtls = { renewals.Ttls.Skip(1) },
        };
    }

    public override async Task<LeaseTimeToLiveResponse> LeaseTimeToLive(LeaseTimeToLiveRequest request, ServerCallContext context)
    {
        LeaseTtlResult lease = await leases.GetAsync(IncomingGrpcCall.Of(context), table.Name, request.ID, request.Keys);
        return new LeaseTimeToLiveResponse
        {
            Header = table.CreateResponseHeader(lease.Header),
            ID = request.ID,
            TTL = lease.GrantedTtl > 0 ? lease.RemainingTtl : -1,
            GrantedTTL = lease.GrantedTtl,
            Keys = { lease.Keys.Select(WireBytes.Wrap) },
        };
    }

    public override async Task<LeaseLeasesResponse> LeaseLeases(LeaseLeasesRequest request, ServerCallContext context)
    {
        LeaseList leaseList = await leases.ListAsync(IncomingGrpcCall.Of(context), table.Name);
        return new LeaseLeasesResponse
        {
            Header = table.CreateResponseHeader(leaseList.Header),
            Leases = { leaseList.Ids.Select(static id => new LeaseStatus { ID = id }) },
        };
    }

    private LeaseKeepAliveResponse KeepAliveResponse(ReplyHeader header, long id, long ttl) =>
        new() { Header = table.CreateResponseHeader(header), ID = id, TTL = ttl };
}
