using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Kv.History;

namespace Regatta.Api.V1;

/// <summary>
/// Implements the gRPC service regatta.v1ext.History: compares a table with an earlier state, reverts it to one, and lists the changes of a
/// key.
/// </summary>
internal sealed class HistoryService(TableHistory history) : History.HistoryBase
{
    public override async Task Compare(PastState request, IServerStreamWriter<CompareResponse> responseStream, ServerCallContext context)
    {
        await foreach ((ReplyHeader header, PastDifference found) in history.CompareAsync(
            GrpcCall.Of(context), request.Table, State(request)))
        {
            CompareResponse page =
                new() { Header = V1Replies.Header(header), Revision = (ulong)found.Then, Skipped = (ulong)found.Skipped };
            page.Differences.AddRange(
                found.Keys.Select(static key => new Difference { Now = V1Replies.Pair(key.Now), Then = V1Replies.Pair(key.Then) }));
            await responseStream.WriteAsync(page, context.CancellationToken);
        }
    }

    public override async Task<RevertResponse> Revert(PastState request, ServerCallContext context)
    {
        (ReplyHeader header, PastDifference reverted) = await history.RevertAsync(
            GrpcCall.Of(context), request.Table, State(request),
            request.HasPlannedAt ? (long)Math.Min(request.PlannedAt, long.MaxValue) : null);
        return new RevertResponse
        {
            Header = V1Replies.Header(header),
            Revision = (ulong)reverted.Then,
            Changed = (ulong)reverted.Keys.Count,
            Skipped = (ulong)reverted.Skipped,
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

    private static EarlierState? State(PastState request) => request.StateCase switch
    {
        PastState.StateOneofCase.Revision => new EarlierState.AtRevision((long)Math.Min(request.Revision, long.MaxValue)),
        PastState.StateOneofCase.TimeMs => new EarlierState.AtTime(request.TimeMs),
        PastState.StateOneofCase.OtherTable => new EarlierState.OfTable(request.OtherTable),
        _ => null,
    };
}
