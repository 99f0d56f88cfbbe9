using System.Collections.Immutable;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Core;
using Regatta.Protocol.V1;
using Regatta.Replication;
using Regatta.Server;
using Regatta.Server.Kv.Watches;
using WatchEvent = Regatta.Server.Events.WatchEvent;
using WireEvent = Regatta.Protocol.V1.WatchEvent;

namespace Regatta.Api.V1;

internal sealed class V1WatchStreamAdapter(
    IAsyncStreamReader<WatchRequest> requests, IServerStreamWriter<WatchResponse> replies, WatchPositions positions, long pageBytes)
    : IWatchConnection
{
    // Leaves room for the author and message of two revisions. A page that has been made small is far from what clients accept.
    private readonly long _maxEventBytes = Math.Max(pageBytes, PageSize.DefaultBytes) - (8 << 10);

    // Only the sending task uses it.
    private readonly Dictionary<long, V1WatchCursor> _cursors = [];

    public async ValueTask<WatchCommand?> ReceiveAsync(CancellationToken cancellationToken)
    {
        if (!await requests.MoveNext(cancellationToken))
            return null;
        return requests.Current switch
        {
            { Create: { } create } when Validate(create) is { } problem =>
                new WatchCommand.Invalid(create.WatchId, ServerError.Invalid(problem)),
            { Create: { } create } => ToCommand(create),
            { HasCancel: true } cancel => new WatchCommand.Cancel(cancel.Cancel),
            { HasProgress: true } progress => new WatchCommand.Progress(progress.Progress),
            _ => throw ServerError.Invalid(
                "each message on a watch stream must set one of these fields: 'create', 'cancel' or 'progress'").ToException(),
        };
    }

    public Task SendAsync(WatchMessage message, CancellationToken cancellationToken)
    {
        WatchResponse reply = ToResponse(message);
        switch (message)
        {
            case WatchMessage.Created created:
                _cursors[message.WatchId] = new V1WatchCursor(created);
                break;
            case WatchMessage.Changes changes:
                _cursors.GetValueOrDefault(message.WatchId)?.Advance(changes, reply);
                break;
            // A request that is refused for its id or its form leaves a running watch of that id open.
            case WatchMessage.Ended { Error.Kind: not (ErrorKind.AlreadyExists or ErrorKind.InvalidArgument) }:
                _cursors.Remove(message.WatchId);
                break;
        }

        return replies.WriteAsync(reply, cancellationToken);
    }

    private static bool HasOwnStart(CreateWatch request) =>
        request.HasEpoch || request.Incarnation > 0 || !request.HistoryId.IsEmpty || !request.ChainHash.IsEmpty
        || request.StartRevision > 0 || request.SkipEvents > 0;

    private string? Validate(CreateWatch request) => request switch
    {
        { WatchId: < 1 } => "watch_id must be 1 or more",
        { Position.Length: > 0 } when HasOwnStart(request) =>
            "position replaces start_revision, skip_events, history_id, incarnation, chain_hash and epoch; leave them unset",
        { Position.Length: > 0 } when positions.Parse(request.Position) is null =>
            "position is malformed; send the position of a RangeResponse or WatchResponse unchanged",
        { StartRevision: > long.MaxValue } => "start_revision must be at most 2^63-1",
        { SkipEvents: > int.MaxValue } or { StartRevision: 0, SkipEvents: > 0 } =>
            "skip_events must be at most 2^31-1, and needs start_revision",
        { Epoch: > SiteEpoch.MaxRank } => "epoch must be the header.epoch of an earlier response",
        { ChainHash.Length: not (0 or 16) } => "chain_hash must have 16 bytes, or none",
        { HistoryId.Length: not (0 or 16) } or { HistoryId.IsEmpty: true, Incarnation: > 0 } =>
            "history_id must have 16 bytes and come with incarnation, or both must be empty",
        _ => null,
    };

    private WatchCommand.Create ToCommand(CreateWatch request)
    {
        WatchCommand.Create create = new(
            request.WatchId,
            request.Table,
            new WatchSubscription(KeyRange.FromWire(request.Key.Memory, request.RangeEnd.Memory), request.PrevKv),
            new WatchStart((long)request.StartRevision, (long)request.SkipEvents, WireBytes.DecodeChainHash(request.ChainHash)),
            request.Progress,
            request.HistoryId.IsEmpty ? null : new Incarnation(CommandProtoMapper.Id(request.HistoryId), (long)request.Incarnation))
        {
            Epoch = request.HasEpoch ? (long)request.Epoch : null,
            WantsRevisionInfo = request.RevisionInfo,
        };
        if (positions.Parse(request.Position) is not { } from)
            return create;
        return create with { Start = from.Start, ExpectedIncarnation = from.Incarnation, Epoch = from.Epoch };
    }

    private WatchResponse ToResponse(WatchMessage message) => message switch
    {
        WatchMessage.Created created => new()
        {
            WatchId = message.WatchId,
            Header = V1ResponseMapper.ToResponseHeader(created.Header),
            Created = true,
            HistoryId = CommandProtoMapper.Id(created.Incarnation.History),
            Incarnation = (ulong)created.Incarnation.Number,
            ChainHash = WireBytes.EncodeHash(created.Chain),
            Position = V1WatchCursor.FormatStart(created),
        },
        WatchMessage.Changes { StalenessMs: { } staleness } progress =>
            new(ToResponse(progress with { StalenessMs = null })) { StalenessMs = (ulong)staleness },
        WatchMessage.Changes changes => new()
        {
            WatchId = message.WatchId,
            Header = V1ResponseMapper.ToResponseHeader(changes.Header),
            More = changes.HasMore,
            ChainHash = WireBytes.EncodeHash(changes.Chain),
            Events = { changes.EncodingCache is null ? changes.Events.Select(ToFittingEvent) : [] },
            EncodedEvents = changes.EncodingCache?.GetOrAdd(changes.Events, Encode) ?? default,
        },
        WatchMessage.Ended { Error: var error } ended => new()
        {
            WatchId = message.WatchId,
            End = new()
            {
                Code = (int)error.GeneralKind,
                Reason = error.Message,
                OldestRevision = (ulong)ended.OldestRevision,
                ErrorReason = V1Errors.ReasonOf(error.Kind),
            },
        },
        WatchMessage.StreamProgress => throw new ArgumentException("Only etcd's clients ask for a stream's progress.", nameof(message)),
    };

    private WireEvent ToFittingEvent(WatchEvent change) => V1ReplyLimit.Fit(ToWireEvent(change), _maxEventBytes);

    private static WireEvent ToWireEvent(WatchEvent change) => new()
    {
        Type = change.IsDelete ? WireEvent.Types.Type.Delete : WireEvent.Types.Type.Put,
        Kv = V1ResponseMapper.ToKeyValue(change.Record),
        PrevKv = V1ResponseMapper.ToKeyValue(change.Previous),
    };

    private static byte[] Encode(ImmutableArray<WatchEvent> events) =>
        new WatchResponse { Events = { events.Select(ToWireEvent) } }.ToByteArray();
}
