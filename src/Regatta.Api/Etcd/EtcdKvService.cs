using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Options;

namespace Regatta.Api.Etcd;

/// <summary>Implements etcd's KV gRPC service for one table.</summary>
internal sealed class EtcdKvService(EtcdTable table, WritePipeline writes, ReadPipeline reads, EtcdOptions options) : KV.KVBase
{
    public override async Task<RangeResponse> Range(RangeRequest request, ServerCallContext context)
    {
        ThrowOn(EtcdAdmission.Check(request));
        ReadResult read = await ReadAsync(new Query.Sorted(EtcdRequests.Select(request)), request.Serializable, context);
        return EtcdReplies.Range(read.Page!, table.Header(read.Header));
    }

    public override async Task RangeStream(
        RangeRequest request, IServerStreamWriter<RangeStreamResponse> responseStream, ServerCallContext context)
    {
        ThrowOn(EtcdAdmission.Check(request));
        GrpcCall call = GrpcCall.Of(context);
        Query.Sorted query = new(EtcdRequests.Select(request));
        await reads.IterateAsync(call, table.Name, query, RecencyOf(call, request.Serializable), (read, cancellationToken) =>
        {
            RangeResponse chunk = read.IsPartial ? EtcdReplies.Chunk(read.Page!) : EtcdReplies.Range(read.Page!, table.Header(read.Header));
            return responseStream.WriteAsync(new RangeStreamResponse { RangeResponse = chunk }, cancellationToken);
        });
    }

    public override async Task<PutResponse> Put(PutRequest request, ServerCallContext context)
    {
        ThrowOn(EtcdAdmission.Check(request));
        WriteResult written = await WriteAsync(EtcdRequests.Put(request), context);
        return EtcdReplies.Put(Commands.Replaced(written.Result), table.Header(written.Header));
    }

    public override async Task<DeleteRangeResponse> DeleteRange(DeleteRangeRequest request, ServerCallContext context)
    {
        ThrowOn(EtcdAdmission.Check(request));
        WriteResult written = await WriteAsync(EtcdRequests.DeleteRange(request), context);
        return EtcdReplies.DeleteRange((TxnOpResult.DeleteRange)((TxnResult)written.Result).Responses[0], table.Header(written.Header));
    }

    public override async Task<TxnResponse> Txn(TxnRequest request, ServerCallContext context)
    {
        ThrowOn(EtcdAdmission.Check(request, (int)options.MaxTxnOperations));
        TxnCommand txn = EtcdRequests.Txn(request);
        if (!txn.IsReadOnly)
        {
            WriteResult written = await WriteAsync(txn, context);
            return EtcdReplies.Txn((TxnResult)written.Result, table.Header(written.Header));
        }

        bool isSerializable = request.Success.Concat(request.Failure).All(static operation => operation.RequestRange.Serializable);
        ReadResult read = await ReadAsync(new Query.Transaction(txn), isSerializable, context);
        return EtcdReplies.Txn(read.Txn!, table.Header(read.Header));
    }

    /// <summary>
    /// Marks the history before the requested revision as compacted, so that it can no longer be read. Disk space is reclaimed separately
    /// and automatically; see the changelog.max-bytes option.
    /// </summary>
    public override async Task<CompactionResponse> Compact(CompactionRequest request, ServerCallContext context) =>
        new() { Header = table.Header((await WriteAsync(new CompactCommand(request.Revision), context)).Header) };

    private static void ThrowOn(ServerError? error)
    {
        if (error is not null)
            throw error.ToException();
    }

    /// <summary>
    /// Executes a write. If it times out but might have been applied, the status is UNKNOWN. With DEADLINE_EXCEEDED, etcd's Go client would
    /// retry, and the write could be applied twice.
    /// </summary>
    private async ValueTask<WriteResult> WriteAsync(TableCommand command, ServerCallContext context)
    {
        GrpcCall call = GrpcCall.Of(context);
        try
        {
            return await writes.ExecuteAsync(call, table.Name, command);
        }
        catch (ServerException e) when (e is { Error.Kind: ErrorKind.DeadlineExceeded, Outcome: not WriteOutcome.NotApplied }
            && !call.IsFromSite)
        {
            throw new ServerException(ErrorKind.Unknown, "etcdserver: request timed out", e.Outcome);
        }
    }

    private ValueTask<ReadResult> ReadAsync(Query query, bool isSerializable, ServerCallContext context)
    {
        GrpcCall call = GrpcCall.Of(context);
        return reads.ExecuteAsync(call, table.Name, query, RecencyOf(call, isSerializable));
    }

    // A read that another site has forwarded is always a global read, regardless of the etcd.reads option.
    private Recency RecencyOf(GrpcCall call, bool isSerializable) =>
        new(call.IsFromSite ? ReadConsistency.Global : isSerializable ? ReadConsistency.Local : options.Linearizable);
}
