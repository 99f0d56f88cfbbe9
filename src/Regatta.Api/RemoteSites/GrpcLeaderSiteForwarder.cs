using System.Globalization;
using Google.Protobuf;
using Google.Protobuf.Reflection;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Security;
using Regatta.Security.Connections;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Options;
using Regatta.Server.Replication.Routing;
using TablesClient = Regatta.Protocol.V1.Tables.TablesClient;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Forwards writes and reads from a follower site to the leader site over gRPC, and converts the replies. Operations that Go Regatta
/// (jamf/regatta) also supports use regatta.v1.KV; the others use regatta.v1ext.Etcd. Thread-safe.
/// </summary>
internal sealed class GrpcLeaderSiteForwarder(
    LeaderSiteCallRunner calls, ServedTables tables, ReplyMemoryReserver replies, ServerOptions settings, TimeProvider time)
    : ILeaderSiteForwarder
{
    private const int MinConcurrentRanges = 4;

    /// <summary>
    /// Limits the number of range reads that are forwarded at once, to bound memory use. Reply sizes are not known in advance, so the limit
    /// assumes that every reply has the maximum size and is also copied in memory.
    /// </summary>
    private SemaphoreSlim RangeReadPermits { get; } =
        new((int)Math.Max(MinConcurrentRanges, settings.HeapBytes / 4 / settings.ReplicationMaxReceiveBytes));

    /// <summary>Limits the large values that are being read by key. Each is in memory up to four times on its way.</summary>
    private ByteBudget LargeValueMemory { get; } = new(settings.HeapBytes / 16);

    public async Task<WriteResult> WriteAsync(ForwardedCall call, TableCommand command, CallDeadline deadline)
    {
        if (!call.ClientCall.HasEtcdSemantics && command.IsGoCompatible())
        {
            return V1ResponseMapper.ToWriteResult(command switch
            {
                PutCommand put => await calls.WriteAsync(
                    call, (node, options) => new KV.KVClient(node).PutAsync(V1RequestMapper.ToRequest(call.Table, put), options), deadline),
                DeleteRangeCommand delete => await calls.WriteAsync(
                    call, (node, options) => new KV.KVClient(node).DeleteRangeAsync(V1RequestMapper.ToRequest(call.Table, delete), options),
                    deadline),
                _ => await calls.WriteAsync(
                    call,
                    (node, options) => new KV.KVClient(node).TxnAsync(V1RequestMapper.ToRequest(call.Table, (TxnCommand)command), options),
                    deadline),
            });
        }

        EtcdReply reply = ThrowOnError(await calls.WriteAsync(call, EtcdMethod(call, EtcdRequestMapper.ToRequest(command)), deadline));
        ReplyHeader header = HeaderOf(reply);
        return new WriteResult(header, reply switch
        {
            { Put: { } put } => new PutResult(header.Revision, EtcdResponseMapper.FromProto(put.PrevKv)),
            { Txn: { } txn } => EtcdResponseMapper.FromProto(txn),
            _ => new AcceptedResult(header.Revision),
        });
    }

    public async Task<ReadResult> ReadAsync(ForwardedCall call, Query query, long minRevision, CallDeadline deadline)
    {
        if (query is Query.Paged { Range.Keys.IsSingle: true } or Query.Sorted { EtcdRange: { Keys.IsSingle: true } or { Limit: 1 } })
            return await ReadSingleKeyAsync(call, query, minRevision, deadline);
        try
        {
            await RangeReadPermits.WaitAsync(deadline.Token);
        }
        catch (OperationCanceledException)
        {
            throw deadline.ExpiredError("too many ranges are being read from the leader site; read locally, or give this node more memory");
        }

        try
        {
            return await SendReadAsync(call, query, minRevision, deadline);
        }
        finally
        {
            RangeReadPermits.Release();
        }
    }

    private async Task<ReadResult> ReadSingleKeyAsync(ForwardedCall call, Query query, long minRevision, CallDeadline deadline)
    {
        int bytes = ReplySizeEstimator.EstimateValueBytes(tables.Find(call.Table), query);
        if (bytes <= IReplyMemoryBudget.MaxUnreservedBytes)
            return await SendReadAsync(call, query, minRevision, deadline);
        try
        {
            await LargeValueMemory.ReserveAsync(bytes, deadline.Token);
        }
        catch (OperationCanceledException)
        {
            throw deadline.ExpiredError(
                "too many large values are being read from the leader site; read locally, or add memory to this node");
        }

        try
        {
            return await SendReadAsync(call, query, minRevision, deadline);
        }
        finally
        {
            LargeValueMemory.Release(bytes);
        }
    }

    private async Task<ReadResult> SendReadAsync(ForwardedCall call, Query query, long minRevision, CallDeadline deadline)
    {
        long startedAt = time.GetTimestamp();
        if (!query.IsGoCompatible())
        {
            EtcdReply reply = await ReadAsync(call, EtcdRequestMapper.ToRequest(query), deadline);
            return reply.Txn is { } txn
                ? new(HeaderOf(reply), Page: null, EtcdResponseMapper.FromProto(txn))
                : new(HeaderOf(reply), EtcdResponseMapper.FromProto(reply.Range)) { CompactRevision = reply.CompactRevision };
        }

        if (query is Query.Paged paged)
        {
            RangeRequest range = V1RequestMapper.ToRequest(call.Table, paged, minRevision);
            (RangeResponse page, Metadata trailers) =
                await calls.ReadAsync(call, (node, options) => new KV.KVClient(node).RangeAsync(range, options), deadline);
            return V1ResponseMapper.FromProto(page) with { Origin = GetReadOrigin(startedAt, trailers) };
        }

        TxnRequest request = V1RequestMapper.ToRequest(call.Table, ((Query.Transaction)query).Command);
        (request.Consistency, request.MinRevision) = (Consistency.Global, (ulong)minRevision);
        (TxnResponse response, Metadata txnTrailers) =
            await calls.ReadAsync(call, (node, options) => new KV.KVClient(node).TxnAsync(request, options), deadline);
        (ReplyHeader header, CommandResult result) = V1ResponseMapper.ToWriteResult(response);
        return new ReadResult(header, Page: null, (TxnResult)result) { Origin = GetReadOrigin(startedAt, txnTrailers) };
    }

    public async Task<ReadOrigin> IterateAsync(
        ForwardedCall call, Query.Paged query, long minRevision, Func<ReadResult, CancellationToken, Task> send)
    {
        await replies.ReserveForwardedAsync(call.ClientCall, call.Table, query);
        long startedAt = time.GetTimestamp();
        RangeRequest range = V1RequestMapper.ToRequest(call.Table, query, minRevision);
        Metadata trailers = await calls.StreamAsync(
            call, (node, options) => new KV.KVClient(node).IterateRange(range, options),
            page => send(V1ResponseMapper.FromProto(page), call.ClientCall.Cancellation));
        return GetReadOrigin(startedAt, trailers);
    }

    public async Task<LeaseRenewals> RenewLeasesAsync(ForwardedCall call, IReadOnlyList<long> ids, CallDeadline deadline)
    {
        EtcdCall request = new() { LeaseKeepAlive = new() { ID = ids[0] }, MoreLeases = { ids.Skip(1) } };
        EtcdReply reply = ThrowOnError((await calls.ReadAsync(call, EtcdMethod(call, request), deadline, hedge: true)).Reply);
        return new LeaseRenewals(HeaderOf(reply), [reply.LeaseKeepAlive.TTL, .. reply.MoreTtls]);
    }

    public async Task<LeaseTtlResult> GetLeaseAsync(ForwardedCall call, long id, bool withKeys, CallDeadline deadline)
    {
        EtcdReply reply = await ReadAsync(call, new EtcdCall { LeaseTimeToLive = new() { ID = id, Keys = withKeys } }, deadline);
        var lease = reply.LeaseTimeToLive;
        return new LeaseTtlResult(
            HeaderOf(reply), lease.GrantedTTL, Math.Max(0, lease.TTL), [.. lease.Keys.Select(static key => key.Memory)]);
    }

    public async Task<LeaseList> ListLeasesAsync(ForwardedCall call, CallDeadline deadline)
    {
        EtcdReply reply = await ReadAsync(call, new EtcdCall { LeaseLeases = new() }, deadline);
        return new LeaseList(HeaderOf(reply), [.. reply.LeaseLeases.Leases.Select(static lease => lease.ID)]);
    }

    public async Task<long> CreateTableAsync(ForwardedCall call, CallDeadline deadline)
    {
        CreateTableResponse response = await calls.WriteAsync(
            call, (node, options) => new TablesClient(node).CreateAsync(new() { Name = call.Table.ToStringUtf8() }, options), deadline);
        return long.Parse(response.Id, CultureInfo.InvariantCulture);
    }

    public Task DeleteTableAsync(ForwardedCall call, CallDeadline deadline) => calls.WriteAsync(
        call, (node, options) => new TablesClient(node).DeleteAsync(new() { Name = call.Table.ToStringUtf8() }, options), deadline);

    public async Task<IMessage> ForwardReleaseCallAsync(ForwardedCall call, IMessage request, CallDeadline deadline)
    {
        string suffix = call.ClientCall.IsDryRun ? DryRunInterceptor.MethodSuffix : "";
        MethodDescriptor descriptor = Releases.Descriptor.Methods
            .Single(rpc => call.ClientCall.MethodName.Equals($"{rpc.Service.Name}.{rpc.Name}{suffix}", StringComparison.OrdinalIgnoreCase));
        Marshaller<IMessage> marshaller = new(
            static (message, output) => output.Complete(message.ToByteArray()), ParserOf(descriptor.OutputType.Parser));
        Method<IMessage, IMessage> method = new(MethodType.Unary, descriptor.Service.FullName, descriptor.Name, marshaller, marshaller);
        if (request is ReleaseDiffRequest)
            return (await calls.ReadAsync(call, Send, deadline)).Reply;
        return await calls.WriteAsync(call, Send, deadline);

        AsyncUnaryCall<IMessage> Send(CallInvoker node, CallOptions options) => node.AsyncUnaryCall(method, host: null, options, request);

        static Func<DeserializationContext, IMessage> ParserOf(MessageParser parser) =>
            reply => parser.ParseFrom(reply.PayloadAsReadOnlySequence());
    }

    private static Func<CallInvoker, CallOptions, AsyncUnaryCall<EtcdReply>> EtcdMethod(ForwardedCall call, EtcdCall request)
    {
        request.Table = call.Table;
        return (node, options) => new Protocol.V1Ext.Etcd.EtcdClient(node).CallAsync(request, options);
    }

    private static EtcdReply ThrowOnError(EtcdReply reply)
    {
        if (reply.Error is { } error)
            throw new ServerException(V1Errors.KindOf(error.Kind, error.Code), UntrustedText.SanitizeLines(error.Reason));
        return reply;
    }

    /// <summary>
    /// Returns the reply's header, with the revision at which the operation ran. That revision comes from the etcd response inside the
    /// reply, because the reply's own header reports the table's newest revision, which can be later.
    /// </summary>
    private static ReplyHeader HeaderOf(EtcdReply reply)
    {
        if ((reply.Range?.Header ?? reply.Put?.Header ?? reply.Txn?.Header ?? reply.LeaseRevoke?.Header) is { } inner)
            return V1ResponseMapper.FromProto(reply.Header) with { Revision = inner.Revision };
        return V1ResponseMapper.FromProto(reply.Header);
    }

    private async Task<EtcdReply> ReadAsync(ForwardedCall call, EtcdCall request, CallDeadline deadline) =>
        ThrowOnError((await calls.ReadAsync(call, EtcdMethod(call, request), deadline)).Reply);

    /// <summary>
    /// Returns the staleness and the answering site of a forwarded read. The reply reflects every write committed before the call began, so
    /// the elapsed time bounds its staleness.
    /// </summary>
    private ReadOrigin GetReadOrigin(long startedAt, Metadata trailers) =>
        new(time.GetElapsedTime(startedAt), trailers.GetValue(StalenessTrailers.SiteTrailerName) ?? "");
}
