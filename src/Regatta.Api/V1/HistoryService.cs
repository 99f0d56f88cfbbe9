using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Features.Purges;
using Regatta.Server.Kv.History;

namespace Regatta.Api.V1;

internal sealed class HistoryService(TableHistory history, KeyReverts keys, HistoryPurgeAdmin? purges = null) : History.HistoryBase
{
    public override async Task Compare(PastState request, IServerStreamWriter<CompareResponse> responseStream, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        IAsyncEnumerable<(ReplyHeader, TableDifference)> pages;
        if (request.HasKey)
        {
            (ReplyHeader, TableDifference) preview =
                await keys.PreviewRevertAsync(call, request.Table, request.Key.Memory, ParsePastState(request), previewRevision: null);
            pages = AsyncEnumerable.Repeat(preview, 1);
        }
        else
        {
            pages = history.CompareAsync(call, request.Table, ParsePastState(request));
        }

        await foreach ((ReplyHeader header, TableDifference difference) in pages)
        {
            CompareResponse page =
                new()
                {
                    Header = V1ResponseMapper.ToResponseHeader(header),
                    Revision = (ulong)difference.EarlierRevision,
                    Skipped = (ulong)difference.SkippedLeasedKeyCount,
                };
            page.Differences.AddRange(difference.Keys.Select(ToMessage));
            await responseStream.WriteAsync(page, context.CancellationToken);
        }
    }

    public override async Task<RevertResponse> Revert(PastState request, ServerCallContext context)
    {
        long? plannedAt = request.HasPlannedAt ? (long)Math.Min(request.PlannedAt, long.MaxValue) : null;
        (ReplyHeader header, TableDifference reverted) = await (request.HasKey
            ? keys.RevertAsync(IncomingGrpcCall.Of(context), request.Table, request.Key.Memory, ParsePastState(request), plannedAt)
            : history.RevertAsync(IncomingGrpcCall.Of(context), request.Table, ParsePastState(request), plannedAt));
        return new RevertResponse
        {
            Header = V1ResponseMapper.ToResponseHeader(header),
            Revision = (ulong)reverted.EarlierRevision,
            Changed = (ulong)reverted.Keys.Count,
            Skipped = (ulong)reverted.SkippedLeasedKeyCount,
            Difference = request.HasKey && reverted.Keys is [var difference] ? ToMessage(difference) : null,
        };
    }

    public override async Task Key(
        KeyHistoryRequest request, IServerStreamWriter<KeyHistoryResponse> responseStream, ServerCallContext context)
    {
        await foreach (var page in history.ReadKeyHistoryAsync(IncomingGrpcCall.Of(context), request.Table, request.Key.Memory, since: 0))
        {
            KeyHistoryResponse reply = new();
            reply.Changes.AddRange(page.Select(static entry => new Protocol.V1Ext.KeyChange
            {
                Revision = (ulong)entry.Change.Revision,
                TimeMs = entry.Change.Origin?.UnixTimeMs ?? entry.Time?.ToUnixTimeMilliseconds() ?? 0,
                Author = entry.Change.Origin?.Author ?? "",
                Message = entry.Change.Origin?.Message ?? "",
                Kv = V1ResponseMapper.ToKeyValue(entry.Change.Record),
            }));
            await responseStream.WriteAsync(reply, context.CancellationToken);
        }
    }

    public override Task<TableLogResponse> Log(TableLogRequest request, ServerCallContext context) =>
        history.ReadLogAsync(IncomingGrpcCall.Of(context), request);

    public override Task<PurgeResponse> Purge(PurgeRequest request, ServerCallContext context) =>
        purges?.PurgeAsync(IncomingGrpcCall.Of(context), request) ?? base.Purge(request, context);

    private static Difference ToMessage(KeyDifference key) =>
        new() { Now = V1ResponseMapper.ToKeyValue(key.Current), Then = V1ResponseMapper.ToKeyValue(key.Earlier) };

    private static DiffTarget? ParsePastState(PastState request) => request.StateCase switch
    {
        PastState.StateOneofCase.Revision => AtRevision(request.Revision),
        PastState.StateOneofCase.TimeMs => new DiffTarget.AtTime(request.TimeMs),
        PastState.StateOneofCase.OtherTable => new DiffTarget.OtherTable(request.OtherTable),
        PastState.StateOneofCase.OfPrefix => ParsePastState(request.OfPrefix) with { Prefix = request.OfPrefix.Prefix.Memory },
        _ => null,
    };

    private static DiffTarget ParsePastState(PastPrefix request) => request switch
    {
        { Prefix.IsEmpty: true } => throw ServerError.Invalid("of_prefix needs a prefix; leave it out for the whole table").ToException(),
        { HasRevision: true } => AtRevision(request.Revision),
        { HasTimeMs: true } => new DiffTarget.AtTime(request.TimeMs),
        { HasOtherTable: true } => new DiffTarget.OtherTable(request.OtherTable),
        _ => throw ServerError.Invalid("of_prefix needs a revision, a time or another table").ToException(),
    };

    private static DiffTarget.AtRevision AtRevision(ulong revision) => new((long)Math.Min(revision, long.MaxValue));
}
