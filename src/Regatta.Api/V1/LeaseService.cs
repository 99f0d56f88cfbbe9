using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Leases;

namespace Regatta.Api.V1;

/// <summary>Implements the gRPC service regatta.v1ext.Leases: leases, and locks that are held by a lease.</summary>
internal sealed class LeaseService(LeaseOperations leases, WaitQueue queue) : Leases.LeasesBase
{
    public static long Ttl(long seconds) => seconds > 0 ? seconds : throw ServerError.Invalid("ttl_seconds must be positive").ToException();

    public override async Task<LeaseInfo> Grant(GrantLeaseRequest request, ServerCallContext context)
    {
        (_, long id, long ttl) = await leases.GrantAsync(GrpcCall.Of(context), request.Table, id: 0, Ttl(request.TtlSeconds));
        return new LeaseInfo { Id = id, TtlSeconds = ttl, LeftSeconds = ttl };
    }

    public override async Task<LeaseInfo> Renew(LeaseRequest request, ServerCallContext context)
    {
        LeaseRenewals renewed = await leases.RenewAsync(GrpcCall.Of(context), request.Table, [request.Id]);
        return Info(request.Id, new LeaseResult(renewed.Header, renewed.Ttls[0], renewed.Ttls[0], []));
    }

    public override async Task<RevokeLeaseResponse> Revoke(LeaseRequest request, ServerCallContext context) =>
        new() { Header = V1Replies.Header(await leases.RevokeAsync(GrpcCall.Of(context), request.Table, request.Id)) };

    public override async Task<LeaseInfo> Get(LeaseRequest request, ServerCallContext context) =>
        Info(request.Id, await leases.GetAsync(GrpcCall.Of(context), request.Table, request.Id, withKeys: true));

    public override async Task<ListLeasesResponse> List(ListLeasesRequest request, ServerCallContext context) =>
        new() { Ids = { (await leases.ListAsync(GrpcCall.Of(context), request.Table)).Ids } };

    public override async Task<LockResponse> Lock(LockRequest request, ServerCallContext context)
    {
        if (request.Name.IsEmpty)
            throw ServerError.Invalid("the lock request has no name; set the field 'name' to the name of the lock").ToException();
        if (request.Lease == 0)
            throw ServerError.Invalid("the lock request has no lease; grant a lease, and set the field 'lease' to its id").ToException();
        (ReplyHeader header, QueuePlace place) =
            await queue.WaitAsync(GrpcCall.Of(context), request.Table, request.Name, request.Lease, value: default, leavesOnFailure: false);
        return new LockResponse
        {
            Header = V1Replies.Header(header),
            Key = WireBytes.Bytes(place.Key),
            CreateRevision = place.CreateRevision,
        };
    }

    private static LeaseInfo Info(long id, LeaseResult lease) => lease.Ttl > 0
        ? new LeaseInfo { Id = id, TtlSeconds = lease.Ttl, LeftSeconds = lease.Left, Keys = { lease.Keys.Select(WireBytes.Bytes) } }
        : throw ServerError.LeaseNotFound.ToException();
}
