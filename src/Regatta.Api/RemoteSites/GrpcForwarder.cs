using System.Globalization;
using Google.Protobuf;
using Google.Protobuf.Reflection;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Core;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.RaftLog.Log;
using Regatta.Security;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Options;
using Regatta.Server.Sites.Routing;
using TablesClient = Regatta.Protocol.V1.Tables.TablesClient;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Forwards writes and reads from a follower site to the leader site over gRPC, and converts the replies. Operations that Go Regatta
/// (jamf/regatta) also supports use regatta.v1.KV; the others use regatta.v1ext.Etcd. Thread-safe.
/// </summary>
internal sealed class GrpcForwarder(
    LeaderSiteCalls calls, ServedTables tables, ReplyReservations replies, ServerOptions settings, TimeProvider time) : IForwarder
{
    private const int LeastRanges = 4;

    /// <summary>
    /// Limits the number of range reads that are forwarded at once, to bound memory use. Reply sizes are not known in advance, so the limit
    /// assumes that every reply has the maximum size and is also copied in memory.
    /// </summary>
    private SemaphoreSlim Ranges { get; } = new((int)Math.Max(LeastRanges, settings.HeapBytes / 4 / settings.ReplicationMaxReceiveBytes));

    /// <summary>Limits the large values that are being read by key. Each is in memory up to four times on its way.</summary>
    private ByteBudget Values { get; } = new(settings.HeapBytes / 16);

    public async Task<WriteResult> WriteAsync(ForwardedCall call, TableCommand command, CallDeadline deadline)
    {
        if (!call.Client.HasEtcdRules && command.IsBasic())
        {
            return V1Replies.ReadResultOf(command switch
            {
                PutCommand put => await calls.WriteAsync(
                    call, (node, options) => new KV.KVClient(node).PutAsync(V1Requests.Request(call.Table, put), options), deadline),
                DeleteRangeCommand delete => await calls.WriteAsync(
                    call, (node, options) => new KV.KVClient(node).DeleteRangeAsync(V1Requests.Request(call.Table, delete), options),
                    deadline),
                _ => await calls.WriteAsync(
                    call, (node, options) => new KV.KVClient(node).TxnAsync(V1Requests.Request(call.Table, (TxnCommand)command), options),
                    deadline),
            });
        }

        EtcdReply reply = ThrowOnError(await calls.WriteAsync(call, EtcdMethod(call, EtcdRequests.Request(command)), deadline));
        ReplyHeader header = HeaderOf(reply);
        return new WriteResult(header, reply switch
        {
            { Put: { } put } => new PutResult(header.Revision, EtcdReplies.Read(put.PrevKv)),
            { Txn: { } txn } => EtcdReplies.Read(txn),
            _ => new AcceptedResult(header.Revision),
        });
    }

    public async Task<ReadResult> ReadAsync(ForwardedCall call, Query query, long minRevision, CallDeadline deadline)
    {
        if (query is Query.Paged { Range.Keys.IsSingle: true } or Query.Sorted { Selection: { Keys.IsSingle: true } or { Limit: 1 } })
            return await ReadOneAsync(call, query, minRevision, deadline);
        try
        {
            await Ranges.WaitAsync(deadline.Token);
        }
        catch (OperationCanceledException)
        {
            throw deadline.Expired("too many ranges are being read from the leader site; read locally, or give this node more memory");
        }

        try
        {
            return await ReadNowAsync(call, query, minRevision, deadline);
        }
        finally
        {
            Ranges.Release();
        }
    }

    private async Task<ReadResult> ReadOneAsync(ForwardedCall call, Query query, long minRevision, CallDeadline deadline)
    {
        int bytes = ReplySizes.OfValue(tables.Find(call.Table), query);
        if (bytes <= IReplyMemory.Small)
            return await ReadNowAsync(call, query, minRevision, deadline);
        try
        {
            await Values.TakeAsync(bytes, deadline.Token);
        }
        catch (OperationCanceledException)
        {
            throw deadline.Expired("too many large values are being read from the leader site; read locally, or add memory to this node");
        }

        try
        {
            return await ReadNowAsync(call, query, minRevision, deadline);
        }
        finally
        {
            Values.Release(bytes);
        }
    }

    private async Task<ReadResult> ReadNowAsync(ForwardedCall call, Query query, long minRevision, CallDeadline deadline)
    {
        long began = time.GetTimestamp();
        if (!query.IsBasic())
        {
            EtcdReply reply = await ReadAsync(call, EtcdRequests.Request(query), deadline);
            return reply.Txn is { } txn
                ? new(HeaderOf(reply), Page: null, EtcdReplies.Read(txn))
                : new(HeaderOf(reply), EtcdReplies.Read(reply.Range));
        }

        if (query is Query.Paged paged)
        {
            RangeRequest range = V1Requests.Request(call.Table, paged, minRevision);
            (RangeResponse page, Metadata trailers) =
                await calls.ReadAsync(call, (node, options) => new KV.KVClient(node).RangeAsync(range, options), deadline);
            return V1Replies.Read(page) with { Origin = Origin(began, trailers) };
        }

        TxnRequest request = V1Requests.Request(call.Table, ((Query.Transaction)query).Command);
        (request.Consistency, request.MinRevision) = (Consistency.Global, (ulong)minRevision);
        (TxnResponse answer, Metadata theirs) =
            await calls.ReadAsync(call, (node, options) => new KV.KVClient(node).TxnAsync(request, options), deadline);
        (ReplyHeader header, CommandResult result) = V1Replies.ReadResultOf(answer);
        return new ReadResult(header, Page: null, (TxnResult)result) { Origin = Origin(began, theirs) };
    }

    public async Task<ReadOrigin> IterateAsync(
        ForwardedCall call, Query.Paged query, long minRevision, Func<ReadResult, CancellationToken, Task> send)
    {
        await replies.ForForwardedAsync(call.Client, call.Table, query);
        long began = time.GetTimestamp();
        RangeRequest range = V1Requests.Request(call.Table, query, minRevision);
        Metadata trailers = await calls.StreamAsync(
            call, (node, options) => new KV.KVClient(node).IterateRange(range, options),
            page => send(V1Replies.Read(page), call.Client.Cancellation));
        return Origin(began, trailers);
    }

    public async Task<LeaseRenewals> RenewLeasesAsync(ForwardedCall call, IReadOnlyList<long> ids, CallDeadline deadline)
    {
        EtcdCall request = new() { LeaseKeepAlive = new() { ID = ids[0] }, MoreLeases = { ids.Skip(1) } };
        EtcdReply reply = ThrowOnError((await calls.ReadAsync(call, EtcdMethod(call, request), deadline, hedges: true)).Reply);
        return new LeaseRenewals(HeaderOf(reply), [reply.LeaseKeepAlive.TTL, .. reply.MoreTtls]);
    }

    public async Task<LeaseResult> GetLeaseAsync(ForwardedCall call, long id, bool withKeys, CallDeadline deadline)
    {
        EtcdReply reply = await ReadAsync(call, new EtcdCall { LeaseTimeToLive = new() { ID = id, Keys = withKeys } }, deadline);
        var lease = reply.LeaseTimeToLive;
        return new LeaseResult(HeaderOf(reply), lease.GrantedTTL, Math.Max(0, lease.TTL), [.. lease.Keys.Select(static key => key.Memory)]);
    }

    public async Task<LeaseList> ListLeasesAsync(ForwardedCall call, CallDeadline deadline)
    {
        EtcdReply reply = await ReadAsync(call, new EtcdCall { LeaseLeases = new() }, deadline);
        return new LeaseList(HeaderOf(reply), [.. reply.LeaseLeases.Leases.Select(static lease => lease.ID)]);
    }

    public async Task<long> CreateTableAsync(ForwardedCall call, CallDeadline deadline)
    {
        CreateTableResponse created = await calls.WriteAsync(
            call, (node, options) => new TablesClient(node).CreateAsync(new() { Name = call.Table.ToStringUtf8() }, options), deadline);
        return long.Parse(created.Id, CultureInfo.InvariantCulture);
    }

    public Task DeleteTableAsync(ForwardedCall call, CallDeadline deadline) => calls.WriteAsync(
        call, (node, options) => new TablesClient(node).DeleteAsync(new() { Name = call.Table.ToStringUtf8() }, options), deadline);

    public async Task<IMessage> ReleaseAsync(ForwardedCall call, IMessage request, CallDeadline deadline)
    {
        MethodDescriptor called = Releases.Descriptor.Methods
            .Single(one => call.Client.Method.Equals($"{one.Service.Name}.{one.Name}", StringComparison.OrdinalIgnoreCase));
        Marshaller<IMessage> marshaller = new(
            static (message, output) => output.Complete(message.ToByteArray()), ParserOf(called.OutputType.Parser));
        Method<IMessage, IMessage> method = new(MethodType.Unary, called.Service.FullName, called.Name, marshaller, marshaller);
        return request is ReleaseDiffRequest
            ? (await calls.ReadAsync(call, Send, deadline)).Reply
            : await calls.WriteAsync(call, Send, deadline);

        AsyncUnaryCall<IMessage> Send(CallInvoker node, CallOptions options) => node.AsyncUnaryCall(method, host: null, options, request);

        static Func<DeserializationContext, IMessage> ParserOf(MessageParser parser) =>
            reply => parser.ParseFrom(reply.PayloadAsReadOnlySequence());
    }

    private static Func<CallInvoker, CallOptions, AsyncUnaryCall<EtcdReply>> EtcdMethod(ForwardedCall call, EtcdCall request)
    {
        request.Table = call.Table;
        return (node, options) => new Protocol.V1Ext.Etcd.EtcdClient(node).CallAsync(request, options);
    }

    private static EtcdReply ThrowOnError(EtcdReply reply) => reply.Error is { } error
        ? throw new ServerException(V1Errors.KindOf(error.Kind, error.Code), UntrustedText.Lines(error.Reason))
        : reply;

    /// <summary>
    /// Returns the reply's header, with the revision at which the operation ran. That revision comes from the etcd response inside the
    /// reply, because the reply's own header reports the table's newest revision, which can be later.
    /// </summary>
    private static ReplyHeader HeaderOf(EtcdReply reply) =>
        (reply.Range?.Header ?? reply.Put?.Header ?? reply.Txn?.Header ?? reply.LeaseRevoke?.Header) is { } inner
            ? V1Replies.Read(reply.Header) with { Revision = inner.Revision }
            : V1Replies.Read(reply.Header);

    private async Task<EtcdReply> ReadAsync(ForwardedCall call, EtcdCall request, CallDeadline deadline) =>
        ThrowOnError((await calls.ReadAsync(call, EtcdMethod(call, request), deadline)).Reply);

    /// <summary>
    /// Returns the staleness and the answering site of a forwarded read. The reply reflects every write committed before the call began, so
    /// the elapsed time bounds its staleness.
    /// </summary>
    private ReadOrigin Origin(long began, Metadata trailers) =>
        new(time.GetElapsedTime(began), trailers.GetValue(StalenessTrailers.SiteName) ?? "");
}
