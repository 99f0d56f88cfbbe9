using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Replication.Routing;

namespace Regatta.Api.Etcd;

/// <summary>
/// Serves the etcd key-value and lease calls that follower sites forward to the leader site. Unlike an etcd port, which serves a single
/// table, this service takes the table name from each request.
/// </summary>
internal sealed class EtcdForwardedService(EtcdServiceFactory services, ForwardedCallAdmission admission, ServedTables tables)
    : Protocol.V1Ext.Etcd.EtcdBase
{
    public override async Task<EtcdReply> Call(EtcdCall request, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        call.HasEtcdSemantics = true;
        await admission.AdmitAsync(call, request.Table);
        EtcdReply reply;
        try
        {
            reply = await RunAsync(request, services.CreateKvService(request.Table), services.CreateLeaseService(request.Table), context);
        }
        catch (ServerException e) when (HasEtcdErrorText(e.Error) && tables.Find(request.Table) is not null)
        {
            // Return the error inside the reply, so that the follower site can pass it on unchanged. etcd's clients recognize errors by
            // their exact text.
            await call.WriteAuditEntryAsync(e.Error);
            Status status = EtcdErrors.StatusOf(e.Error);
            reply = new()
            {
                Error = new() { Code = (int)status.StatusCode, Message = status.Detail, Kind = (int)e.Error.Kind, Reason = e.Message },
            };
        }

        // If the table was closed during the call, a write might still have been applied. Report UNKNOWN, because UNAVAILABLE would tell
        // the client that it is safe to retry.
        ServedTable table = tables.Find(request.Table)
            ?? throw new ServerException(
                ErrorKind.Unknown,
                $"a node at the leader site stopped serving the table while it handled this call; {RaftErrors.UnknownOutcomeMessage}");
        // Omit the revision from an error reply, because the client might not be authorized to see it.
        reply.Header = V1ResponseMapper.ToResponseHeader(reply.Error is null ? table.Header() : table.Header(0));
        if (reply.Range is not null)
            reply.CompactRevision = table.CompactRevision;
        return reply;
    }

    // Whether the error is returned inside the reply, with etcd's error text. All other errors, including "table not found", are returned
    // as the status of the gRPC call, as in the native API.
    private static bool HasEtcdErrorText(ServerError error) => error.Kind == ErrorKind.InvalidArgument
        || (error.Kind != ErrorKind.TableNotFound && EtcdErrors.StatusByKind.GetValueOrDefault(error.Kind) is not null);

    private static async Task<EtcdReply> RunAsync(EtcdCall call, EtcdKvService kv, EtcdLeaseService leases, ServerCallContext context) =>
        call switch
        {
            { Range: { } range } => new() { Range = await kv.Range(range, context) },
            { Put: { } put } => new() { Put = await kv.Put(put, context) },
            { DeleteRange: { } delete } => new() { DeleteRange = await kv.DeleteRange(delete, context) },
            { Txn: { } txn } => new() { Txn = await kv.Txn(txn, context) },
            { Compact: { } compact } => new() { Compact = await kv.Compact(compact, context) },
            { LeaseGrant: { } grant } => new() { LeaseGrant = await leases.GrantAsync(grant, call.EndsWithLastKey, context) },
            { LeaseRevoke: { } revoke } => new() { LeaseRevoke = await leases.LeaseRevoke(revoke, context) },
            { LeaseKeepAlive: { } renew } => await leases.KeepAliveAsync([renew.ID, .. call.MoreLeases], context),
            { LeaseTimeToLive: { } get } => new() { LeaseTimeToLive = await leases.LeaseTimeToLive(get, context) },
            { LeaseLeases: { } list } => new() { LeaseLeases = await leases.LeaseLeases(list, context) },
            _ => throw ServerError.Invalid(
                "the etcd request that a follower site forwarded is empty or of an unknown type; "
                    + "check that both sites run the same version of Regatta").ToException(),
        };
}
