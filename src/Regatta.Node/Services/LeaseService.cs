using Google.Protobuf;
using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Protocol.V1Ext;
using V1 = Regatta.Protocol.V1;

namespace Regatta.Node;

/// <summary>Leases and locks for clients of regatta.v1, at any site. They are those of etcd's API, with other messages.</summary>
internal sealed class LeaseService(EtcdServices etcd, ServedTables tables, AccessGate gate, Limits limits) : Leases.LeasesBase
{
    private const string EtcdPrefix = "etcdserver: ";

    private static readonly Rejection LeaseIsEmpty = Rejection.Invalid("lease must be set: grant one first");
    private static readonly Rejection NameIsEmpty = Rejection.Invalid("name must be set: callers with the same name wait for each other");
    private static readonly Rejection Ended = Rejection.NotFound("there is no such lease, or it has ended");
    private static readonly Rejection WrongTtl = Rejection.Invalid("ttl_seconds must be positive");
    private static readonly Rejection LeaseAndTtl = Rejection.Invalid("lease and ttl_seconds exclude each other: the lease has its own time");

    public override Task<LeaseInfo> Grant(GrantLeaseRequest request, ServerCallContext context) =>
        RunAsync(request.Table, async site => await GrantAsync(site, request.TtlSeconds, context));

    public override Task<LeaseInfo> Renew(LeaseRequest request, ServerCallContext context) => RunAsync(request.Table, async site =>
    {
        LeaseKeepAliveResponse renewed = await site.Leases.KeepAliveAsync(new LeaseKeepAliveRequest { ID = request.Id }, context);
        return renewed.TTL > 0 ? new LeaseInfo { Id = request.Id, TtlSeconds = renewed.TTL, LeftSeconds = renewed.TTL } : throw Ended.ToException();
    });

    public override Task<RevokeLeaseResponse> Revoke(LeaseRequest request, ServerCallContext context) => RunAsync(request.Table, async site =>
    {
        LeaseRevokeResponse revoked = await site.Leases.LeaseRevoke(new LeaseRevokeRequest { ID = request.Id }, context);
        return new RevokeLeaseResponse { Header = Header(request.Table, revoked.Header) };
    });

    public override Task<LeaseInfo> Get(LeaseRequest request, ServerCallContext context) => RunAsync(request.Table, async site =>
    {
        LeaseTimeToLiveResponse found = await site.Leases.LeaseTimeToLive(new LeaseTimeToLiveRequest { ID = request.Id, Keys = true }, context);
        return found.GrantedTTL > 0 ? new LeaseInfo { Id = request.Id, TtlSeconds = found.GrantedTTL, LeftSeconds = found.TTL, Keys = { found.Keys } } : throw Ended.ToException();
    });

    public override Task<ListLeasesResponse> List(ListLeasesRequest request, ServerCallContext context) => RunAsync(request.Table, async site =>
        new ListLeasesResponse { Ids = { (await site.Leases.LeaseLeases(new LeaseLeasesRequest(), context)).Leases.Select(static lease => lease.ID) } });

    public override Task<Protocol.V1Ext.LockResponse> Lock(Protocol.V1Ext.LockRequest request, ServerCallContext context) => RunAsync(request.Table, async site =>
    {
        if (request.Name.IsEmpty)
            throw NameIsEmpty.ToException();
        if (request.Lease == 0)
            throw LeaseIsEmpty.ToException();
        (ResponseHeader header, LeaderKey key) = await site.Queue.WaitAsync(request.Name, request.Lease, ByteString.Empty, leavesOnFailure: false, context);
        return new Protocol.V1Ext.LockResponse { Header = Header(request.Table, header), Key = key.Key, CreateRevision = key.Rev };
    });

    /// <summary>A put of a key that has a lease, or gets one.</summary>
    public Task<V1.PutResponse> PutAsync(V1.PutRequest request, ServerCallContext context)
    {
        PutCommand command = WriteAdmission.Command(request);
        WriteAdmission.ThrowOnForm(request.Table, command);
        WriteAdmission.ThrowOnLimits(command, limits);
        if (request is { Lease: not 0, TtlSeconds: not 0 })
            throw LeaseAndTtl.ToException();
        return RunAsync(request.Table, async site =>
        {
            long lease = request.Lease != 0 ? request.Lease : (await GrantAsync(site, request.TtlSeconds, context)).Id;
            PutResponse put = await site.Kv.Put(new PutRequest { Key = request.Key, Value = request.Value, PrevKv = request.PrevKv, Lease = lease }, context);
            return new V1.PutResponse { Header = Header(request.Table, put.Header), PrevKv = put.PrevKv is { } previous ? Pair(previous) : null };
        });
    }

    private static async Task<LeaseInfo> GrantAsync(EtcdSite site, long ttl, ServerCallContext context)
    {
        if (ttl <= 0)
            throw WrongTtl.ToException();
        LeaseGrantResponse granted = await site.Leases.LeaseGrant(new LeaseGrantRequest { TTL = ttl }, context);
        return new LeaseInfo { Id = granted.ID, TtlSeconds = granted.TTL, LeftSeconds = granted.TTL };
    }

    private async Task<TReply> RunAsync<TReply>(ByteString table, Func<EtcdSite, Task<TReply>> call)
    {
        if (table.IsEmpty)
            throw ErrorMessages.TableMustBeSet.ToException();
        try
        {
            return await call(etcd.Site(table.ToStringUtf8(), gate));
        }
        catch (RpcException e) when (e is not WrittenException && Plain(e.Status) is { } status)
        {
            throw new RpcException(status, e.Trailers);
        }
    }

    /// <summary>An error without etcd's words; null: it has none.</summary>
    private static Status? Plain(Status status) => status.Detail switch
    {
        _ when status.Detail == EtcdErrors.LeaseNotFound.Message || status.Detail == EtcdQueue.Expired.Message => new Status(Ended.Code, Ended.Message),
        _ when status.Detail.EndsWith(EtcdTable.NotThere.Message, StringComparison.Ordinal) => new Status(ErrorMessages.TableNotFound.Code, ErrorMessages.TableNotFound.Message),
        _ when status.Detail == EtcdErrors.FateUnknown.Message => new Status(status.StatusCode, Failures.FateUnknown),
        _ when status.Detail.StartsWith(EtcdPrefix, StringComparison.Ordinal) => new Status(status.StatusCode, status.Detail[EtcdPrefix.Length..]),
        _ => null,
    };

    private V1.ResponseHeader Header(ByteString table, ResponseHeader header) => tables.GetAfterWrite(table).Header(header.Revision);

    private static Protocol.Mvcc.KeyValue Pair(KeyValue pair) => new()
    {
        Key = pair.Key,
        Value = pair.Value,
        CreateRevision = pair.CreateRevision,
        ModRevision = pair.ModRevision,
        Version = pair.Version,
        Lease = pair.Lease,
    };
}
