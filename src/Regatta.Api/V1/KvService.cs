using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.V1;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Options;

namespace Regatta.Api.V1;

internal sealed class KvService(
    WritePipeline writes, ReadPipeline reads, LeaseOperations leases, WatchHub watches, StalenessTrailers trailers,
    PagedKeyListings listings, WatchPositions positions, StreamShutdownCanceller streams, ServerOptions options)
        : KV.KVBase
{
    public override async Task<RangeResponse> Range(RangeRequest request, ServerCallContext context)
    {
        ReadResult read = await reads.ExecuteAsync(
            IncomingGrpcCall.Of(context), request.Table, V1RequestMapper.ToQuery(request), V1RequestMapper.GetReadConsistency(request));
        // Report staleness only for reads of the latest revision. A read at an earlier revision misses newer writes, however fresh this
        // node is.
        if (request.Revision == 0)
            trailers.Add(context, read.Origin);
        return ToRangeResponse(request, read);
    }

    public override async Task IterateRange(
        RangeRequest request, IServerStreamWriter<RangeResponse> responseStream, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        bool isFirst = true;
        ReadOrigin origin = await reads.IterateAsync(
            call, request.Table, V1RequestMapper.ToQuery(request), V1RequestMapper.GetReadConsistency(request), SendAsync);
        if (request.Revision == 0)
            trailers.Add(context, origin);

        async Task SendAsync(ReadResult page, CancellationToken cancellationToken)
        {
            // Also send the session token in the headers, because a client that leaves the stream early gets no trailers.
            if (isFirst && call.Session is { } session)
                await CallEndDetector.WriteHeadersAsync(context, [session.Entry]);
            isFirst = false;
            await responseStream.WriteAsync(ToRangeResponse(request, page), cancellationToken);
        }
    }

    public override async Task<PutResponse> Put(PutRequest request, ServerCallContext context)
    {
        TxnOp.Put put = new(request.Key.Memory, request.Value.Memory, request.PrevKv) { LeaseId = request.Lease };
        WriteResult result = await (request switch
        {
            { TtlSeconds: 0 } => writes.ExecuteAsync(IncomingGrpcCall.Of(context), request.Table, CommandForms.Put(put)),
            { Lease: 0 } =>
                leases.PutWithTtlAsync(IncomingGrpcCall.Of(context), request.Table, put, LeaseService.ValidateTtl(request.TtlSeconds)),
            _ => throw ServerError.Invalid("set either lease or ttl_seconds, not both: a lease has its own TTL").ToException(),
        });
        return new PutResponse
        {
            Header = V1ResponseMapper.ToResponseHeader(result.Header),
            PrevKv = V1ResponseMapper.ToKeyValue(CommandForms.GetPreviousRecord(result.Result)),
        };
    }

    public override async Task<DeleteRangeResponse> DeleteRange(DeleteRangeRequest request, ServerCallContext context)
    {
        DeleteRangeCommand delete = new(KeyRange.FromWire(request.Key.Memory, request.RangeEnd.Memory), request.PrevKv, request.Count);
        WriteResult result = await writes.ExecuteAsync(IncomingGrpcCall.Of(context), request.Table, delete);
        DeleteRangeResponse reply = V1ResponseMapper.ToDeleteResponse((DeleteRangeResult)result.Result, result.Header);
        return V1ReplyLimit.Fit(reply, MaxReplyBytes(context));
    }

    public override async Task<TxnResponse> Txn(TxnRequest request, ServerCallContext context)
    {
        RequestValidation.ThrowIfTableNameEmpty(request.Table);
        FreshnessRequirement requirement = V1RequestMapper.GetReadConsistency(request);
        TxnCommand txn = V1RequestMapper.ToCommand(request);
        if (!txn.IsReadOnly)
        {
            WriteResult result = await writes.ExecuteAsync(IncomingGrpcCall.Of(context), request.Table, txn);
            TxnResponse reply = V1ResponseMapper.ToTxnResponse((TxnResult)result.Result, result.Header);
            return V1ReplyLimit.Fit(reply, request, MaxReplyBytes(context));
        }

        ReadResult read = await reads.ExecuteAsync(IncomingGrpcCall.Of(context), request.Table, new Query.Transaction(txn), requirement);
        trailers.Add(context, read.Origin);
        return V1ReplyLimit.Fit(V1ResponseMapper.ToTxnResponse(read.Txn!, read.Header), request, MaxReplyBytes(context));
    }

    /// <summary>
    /// Serves a client's watch. Calls from other sites get UNIMPLEMENTED, because each site serves its clients' watches itself.
    /// </summary>
    public override Task Watch(
        IAsyncStreamReader<WatchRequest> requestStream, IServerStreamWriter<WatchResponse> responseStream, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        if (call.IsFromSite)
            return base.Watch(requestStream, responseStream, context);
        V1WatchStreamAdapter client = new(requestStream, responseStream, positions, options.PageBytes);
        return streams.RunAsync(context, token => watches.RunAsync(call, client, token));
    }

    /// <summary>A follower site gets the whole reply, and fits it for its own client.</summary>
    private long MaxReplyBytes(ServerCallContext context) => IncomingGrpcCall.Of(context).IsFromSite ? long.MaxValue : options.PageBytes;

    private RangeResponse ToRangeResponse(RangeRequest request, in ReadResult read)
    {
        RangeResponse reply = V1ResponseMapper.ToRangeResponse(read.Page!, read.Header);
        if (listings.FindWatchOrigin(request.Table, read.Header) is { } origin)
            reply.Position = WatchPositions.Format(origin);
        return reply;
    }
}
