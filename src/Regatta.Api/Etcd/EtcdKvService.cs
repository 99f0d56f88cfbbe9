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
using Regatta.Server.Leadership;
using Regatta.Server.Options;

namespace Regatta.Api.Etcd;

internal sealed class EtcdKvService(
    EtcdTableIdentity table, WritePipeline writes, ReadPipeline reads, EtcdOptions options, WriteGate gate, TimeProvider time) : KV.KVBase
{
    private static readonly TimeSpan MinTimeForRetry = TimeSpan.FromMilliseconds(500);

    public override async Task<RangeResponse> Range(RangeRequest request, ServerCallContext context)
    {
        ThrowIfError(EtcdRequestValidator.Check(request));
        ReadResult read = await ReadAsync(new Query.Sorted(EtcdRequestMapper.ToRangeQuery(request)), request.Serializable, context);
        return EtcdResponseMapper.ToRangeResponse(read.Page!, table.CreateResponseHeader(read.Header));
    }

    public override async Task RangeStream(
        RangeRequest request, IServerStreamWriter<RangeStreamResponse> responseStream, ServerCallContext context)
    {
        ThrowIfError(EtcdRequestValidator.Check(request));
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        Query.Sorted query = new(EtcdRequestMapper.ToRangeQuery(request));
        FreshnessRequirement requirement = GetReadConsistency(call, request.Serializable);
        try
        {
            await reads.IterateAsync(call, table.Name, query, requirement, SendAsync);
        }
        catch (ServerException e) when (NeededLeaderSite(call, requirement, e))
        {
            throw WithReadsHint(e, context);
        }

        Task SendAsync(ReadResult read, CancellationToken cancellationToken)
        {
            RangeResponse chunk = read.HasMorePages
                ? EtcdResponseMapper.ToRangeStreamChunk(read.Page!)
                : EtcdResponseMapper.ToRangeResponse(read.Page!, table.CreateResponseHeader(read.Header));
            return responseStream.WriteAsync(new RangeStreamResponse { RangeResponse = chunk }, cancellationToken);
        }
    }

    public override async Task<PutResponse> Put(PutRequest request, ServerCallContext context)
    {
        ThrowIfError(EtcdRequestValidator.Check(request));
        WriteResult result = await WriteAsync(EtcdRequestMapper.ToPutCommand(request), context);
        return EtcdResponseMapper.ToPutResponse(CommandForms.GetPreviousRecord(result.Result), table.CreateResponseHeader(result.Header));
    }

    public override async Task<DeleteRangeResponse> DeleteRange(DeleteRangeRequest request, ServerCallContext context)
    {
        ThrowIfError(EtcdRequestValidator.Check(request));
        WriteResult result = await WriteAsync(EtcdRequestMapper.ToDeleteCommand(request), context);
        return EtcdResponseMapper.ToDeleteRangeResponse(
            (TxnOpResult.DeleteRange)((TxnResult)result.Result).Responses[0], table.CreateResponseHeader(result.Header));
    }

    public override async Task<TxnResponse> Txn(TxnRequest request, ServerCallContext context)
    {
        ThrowIfError(EtcdRequestValidator.Check(request, (int)options.MaxTxnOperations));
        TxnCommand txn = EtcdRequestMapper.ToTxn(request);
        if (!txn.IsReadOnly)
        {
            WriteResult result = await WriteAsync(txn, context);
            return EtcdResponseMapper.ToTxnResponse((TxnResult)result.Result, table.CreateResponseHeader(result.Header));
        }

        bool isSerializable = request.Success.Concat(request.Failure).All(static operation => operation.RequestRange.Serializable);
        ReadResult read = await ReadAsync(new Query.Transaction(txn), isSerializable, context);
        return EtcdResponseMapper.ToTxnResponse(read.Txn!, table.CreateResponseHeader(read.Header));
    }

    /// <summary>
    /// Marks the history before the requested revision as compacted, so that it can no longer be read. Disk space is reclaimed separately
    /// and automatically; see the changelog.max-bytes option.
    /// </summary>
    public override async Task<CompactionResponse> Compact(CompactionRequest request, ServerCallContext context) =>
        new() { Header = table.CreateResponseHeader((await WriteAsync(new CompactCommand(request.Revision), context)).Header) };

    private static void ThrowIfError(ServerError? error)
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
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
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

    private async ValueTask<ReadResult> ReadAsync(Query query, bool isSerializable, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        FreshnessRequirement requirement = GetReadConsistency(call, isSerializable);
        try
        {
            return await reads.ExecuteAsync(call, table.Name, query, requirement);
        }
        catch (ServerException e) when (NeededLeaderSite(call, requirement, e))
        {
            throw WithReadsHint(e, context);
        }
    }

    private bool NeededLeaderSite(IncomingGrpcCall call, in FreshnessRequirement requirement, ServerException failure) =>
        requirement.Consistency == ReadConsistency.Global && !call.IsFromSite && !gate.IsLeaderSite
        && failure.Error.Kind is ErrorKind.Unavailable or ErrorKind.DeadlineExceeded or ErrorKind.NotLeaderSite;

    /// <summary>
    /// etcd's Go client, which sends this header, repeats a failed read until its deadline, and then reports only "context deadline
    /// exceeded". So its last attempt gets UNKNOWN, which it passes on to the user.
    /// </summary>
    private bool IsLastAttemptOfGoClient(ServerException failure, ServerCallContext context) =>
        HttpCallContext.GetHttpContextOf(context).Request.Headers.ContainsKey("client-api-version") && context.Deadline != DateTime.MaxValue
        && (failure.Error.Kind == ErrorKind.DeadlineExceeded || context.Deadline - time.GetUtcNow().UtcDateTime < MinTimeForRetry);

    private ServerException WithReadsHint(ServerException failure, ServerCallContext context) => new(
        IsLastAttemptOfGoClient(failure, context) ? ErrorKind.Unknown : failure.Error.Kind,
        $"{failure.Message}. This read needs the leader site, because etcd.reads is global: set etcd.reads to site on this site's nodes, "
            + "or ask for a serializable read (etcdctl --consistency=s)");

    // A read that another site has forwarded is always a global read, regardless of the etcd.reads option.
    private FreshnessRequirement GetReadConsistency(IncomingGrpcCall call, bool isSerializable)
    {
        if (call.IsFromSite)
            return new(ReadConsistency.Global);
        return new(isSerializable ? ReadConsistency.Local : options.LinearizableReadConsistency);
    }
}
