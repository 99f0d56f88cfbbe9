using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Leases;

namespace Regatta.Api.V1;

internal sealed class LeaseService(LeaseOperations leases, LockAndElectionQueue queue) : Leases.LeasesBase
{
    public static long ValidateTtl(long seconds)
    {
        if (seconds > 0)
            return seconds;
        throw ServerError.Invalid("ttl_seconds must be positive").ToException();
    }

    public override async Task<LeaseInfo> Grant(GrantLeaseRequest request, ServerCallContext context)
    {
        (_, long id, long ttl) =
            await leases.GrantAsync(IncomingGrpcCall.Of(context), request.Table, id: 0, ValidateTtl(request.TtlSeconds));
        return new LeaseInfo { Id = id, TtlSeconds = ttl, LeftSeconds = ttl };
    }

    public override async Task<LeaseInfo> Renew(LeaseRequest request, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        call.BeginStage(CallStage.Lease);
        await call.ReplyMemory.Connection.WaitForRenewalCallAsync(context.CancellationToken);
        LeaseRenewals renewals = await leases.RenewAsync(call, request.Table, [request.Id]);
        return ToLeaseInfo(request.Id, new LeaseTtlResult(renewals.Header, renewals.Ttls[0], renewals.Ttls[0], []));
    }

    public override async Task<RevokeLeaseResponse> Revoke(LeaseRequest request, ServerCallContext context) =>
        new()
        {
            Header = V1ResponseMapper.ToResponseHeader(await leases.RevokeAsync(IncomingGrpcCall.Of(context), request.Table, request.Id)),
        };

    public override async Task<LeaseInfo> Get(LeaseRequest request, ServerCallContext context) =>
        ToLeaseInfo(request.Id, await leases.GetAsync(IncomingGrpcCall.Of(context), request.Table, request.Id, withKeys: true));

    public override async Task<ListLeasesResponse> List(ListLeasesRequest request, ServerCallContext context) =>
        new() { Ids = { (await leases.ListAsync(IncomingGrpcCall.Of(context), request.Table)).Ids } };

    public override async Task<LockResponse> Lock(LockRequest request, ServerCallContext context)
    {
        if (request.Name.IsEmpty)
            throw ServerError.Invalid("the lock request has no name; set the field 'name' to the name of the lock").ToException();
        if (request.Lease == 0)
            throw ServerError.Invalid("the lock request has no lease; grant a lease, and set the field 'lease' to its id").ToException();
        (ReplyHeader header, LockQueueEntry position) =
            await queue.AcquireAsync(
                IncomingGrpcCall.Of(context), request.Table, request.Name, request.Lease, value: default, leavesOnFailure: false);
        return new LockResponse
        {
            Header = V1ResponseMapper.ToResponseHeader(header),
            Key = WireBytes.Wrap(position.Key),
            CreateRevision = position.CreateRevision,
        };
    }

    private static LeaseInfo ToLeaseInfo(long id, LeaseTtlResult lease)
    {
        if (lease.GrantedTtl > 0)
        {
            return new LeaseInfo
            {
                Id = id,
                TtlSeconds = lease.GrantedTtl,
                LeftSeconds = lease.RemainingTtl,
                Keys = { lease.Keys.Select(WireBytes.Wrap) },
            };
        }

        throw ServerError.LeaseNotFound.ToException();
    }
}
