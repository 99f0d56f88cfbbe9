using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Kv.History;
using Regatta.Server.Operations;

namespace Regatta.Api.V1;

/// <summary>
/// Implements the gRPC service regatta.v1ext.History: compares a table with an earlier state, reverts it to one, lists the changes of a
/// key or a table, and purges history.
/// </summary>
internal sealed class HistoryService(TableHistory history, KeyReverts keys, PurgeAdmin purges) : History.HistoryBase
{
    public override async Task Compare(PastState request, IServerStreamWriter<CompareResponse> responseStream, ServerCallContext context)
    {
        GrpcCall call = GrpcCall.Of(context);
        IAsyncEnumerable<(ReplyHeader, PastDifference)> pages = request.HasKey
            ? AsyncEnumerable.Repeat(await keys.CompareAsync(call, request.Table, request.Key.Memory, State(request), plannedAt: null), 1)
            : history.CompareAsync(call, request.Table, State(request));
        await foreach ((ReplyHeader header, PastDifference found) in pages)
        {
            CompareResponse page =
                new() { Header = V1Replies.Header(header), Revision = (ulong)found.Then, Skipped = (ulong)found.Skipped };
            page.Differences.AddRange(found.Keys.Select(Message));
            await responseStream.WriteAsync(page, context.CancellationToken);
        }
    }

    public override async Task<RevertResponse> Revert(PastState request, ServerCallContext context)
    {
        long? plannedAt = request.HasPlannedAt ? (long)Math.Min(request.PlannedAt, long.MaxValue) : null;
        (ReplyHeader header, PastDifference reverted) = await (request.HasKey
            ? keys.RevertAsync(GrpcCall.Of(context), request.Table, request.Key.Memory, State(request), plannedAt)
            : history.RevertAsync(GrpcCall.Of(context), request.Table, State(request), plannedAt));
        return new RevertResponse
        {
            Header = V1Replies.Header(header),
            Revision = (ulong)reverted.Then,
            Changed = (ulong)reverted.Keys.Count,
            Skipped = (ulong)reverted.Skipped,
            Difference = request.HasKey && reverted.Keys is [var only] ? Message(only) : null,
        };
    }

    public override async Task Key(
        KeyHistoryRequest request, IServerStreamWriter<KeyHistoryResponse> responseStream, ServerCallContext context)
    {
        await foreach (var page in history.KeyAsync(GrpcCall.Of(context), request.Table, request.Key.Memory))
        {
            KeyHistoryResponse reply = new();
            reply.Changes.AddRange(page.Select(static one => new Protocol.V1Ext.KeyChange
            {
                Revision = (ulong)one.Change.Revision,
                TimeMs = one.Change.Origin?.Time ?? one.Time?.ToUnixTimeMilliseconds() ?? 0,
                Author = one.Change.Origin?.Author ?? "",
                Message = one.Change.Origin?.Message ?? "",
                Kv = V1Replies.Pair(one.Change.Record),
            }));
            await responseStream.WriteAsync(reply, context.CancellationToken);
        }
    }

    public override Task<TableLogResponse> Log(TableLogRequest request, ServerCallContext context) =>
        history.LogAsync(GrpcCall.Of(context), request);

    public override Task<PurgeResponse> Purge(PurgeRequest request, ServerCallContext context) =>
        purges.PurgeAsync(GrpcCall.Of(context), request);

    private static Difference Message(KeyDifference key) => new() { Now = V1Replies.Pair(key.Now), Then = V1Replies.Pair(key.Then) };

    private static EarlierState? State(PastState request) => request.StateCase switch
    {
        PastState.StateOneofCase.Revision => new EarlierState.AtRevision((long)Math.Min(request.Revision, long.MaxValue)),
        PastState.StateOneofCase.TimeMs => new EarlierState.AtTime(request.TimeMs),
        PastState.StateOneofCase.OtherTable => new EarlierState.OfTable(request.OtherTable),
        _ => null,
    };
}
