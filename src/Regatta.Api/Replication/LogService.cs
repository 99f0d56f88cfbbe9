using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.LeaderSite;

namespace Regatta.Api.Replication;

/// <summary>Implements the gRPC service replication.v1.Log, which streams a table's changes to a follower site.</summary>
internal sealed class LogService(TableFeeds feeds, OpenStreams streams) : Log.LogBase
{
    private static readonly ServerError IndexMustBePositive = ServerError.Invalid(
        "invalid leaderIndex: leaderIndex must be greater than 0");
    private static readonly ServerError IndexTooLarge = ServerError.Invalid(
        $"invalid leaderIndex: leaderIndex must be at most {long.MaxValue}");
    private static readonly ServerError HistoryLength = ServerError.Invalid("invalid history_id: must be empty or 16 bytes");
    private static readonly ServerError IncarnationTooLarge = ServerError.Invalid($"invalid incarnation: must be at most {long.MaxValue}");
    private static readonly ServerError ChainLength = ServerError.Invalid($"invalid chain_hash: must be empty or {ChainHash.Bytes} bytes");

    public override Task Replicate(
        ReplicateRequest request, IServerStreamWriter<ReplicateResponse> responseStream, ServerCallContext context) =>
        streams.RunAsync(context, async token =>
        {
            await foreach (PulledItem item in feeds.ChangesAsync(
                GrpcCall.Of(context), request.Table, Position(request), request.Follow, request.ForPromotion, token))
                await responseStream.WriteAsync(Message(item, request), token);
        });

    private static FeedPosition Position(ReplicateRequest request)
    {
        Validation.ThrowIfEmpty(request.Table);
        ServerError? error = request switch
        {
            { LeaderIndex: 0 } => IndexMustBePositive,
            { LeaderIndex: > long.MaxValue } => IndexTooLarge,
            { HistoryId.Length: not (0 or 16) } => HistoryLength,
            { Incarnation: > long.MaxValue } => IncarnationTooLarge,
            { ChainHash.Length: not (0 or ChainHash.Bytes) } => ChainLength,
            _ => null,
        };
        if (error is not null)
            throw error.ToException();
        Incarnation? incarnation = request.HistoryId.IsEmpty
            ? null
            : new Incarnation(CommandMessages.Id(request.HistoryId), (long)request.Incarnation);
        return new FeedPosition((long)request.LeaderIndex, incarnation, WireBytes.ChainOf(request.ChainHash));
    }

    private static ByteString Trace(RevisedCommand command)
    {
        if (command.Trace is not { } trace)
            return ByteString.Empty;
        byte[] bytes = new byte[TraceBytes.Length];
        TraceBytes.Write(trace, bytes);
        return UnsafeByteOperations.UnsafeWrap(bytes);
    }

    private static ReplicateResponse Message(PulledItem pulled, ReplicateRequest request)
    {
        ReplicateResponse message = new()
        {
            LeaderIndex = (ulong)pulled.LeaderSiteRevision,
            BehindBytes = (ulong)pulled.Item.BytesBehind,
            Compacted = (ulong)pulled.Compacted,
            Staged = pulled.IsStaged,
        };
        if (!request.HistoryId.IsEmpty && pulled.Incarnation is { } incarnation)
        {
            message.HistoryId = CommandMessages.Id(incarnation.History);
            message.Incarnation = (ulong)incarnation.Number;
        }

        switch (pulled.Item)
        {
            case FeedItem.Commands { Items: var commands }:
                message.CommandsResponse = new ReplicateCommandsResponse();
                message.CommandsResponse.Commands.AddRange(
                    commands.Select(command => new ReplicateCommand
                    {
                        LeaderIndex = (ulong)command.Revision,
                        Command = CommandMessages.Of(request.Table, command),
                        Trace = Trace(command),
                        Origin = command.Command.Origin is { } origin && !request.HistoryId.IsEmpty
                            ? new WriteOrigin { Author = origin.Author, TimeMs = origin.Time, Message = origin.Message }
                            : null,
                    }));
                break;
            case FeedItem.UseSnapshot:
                message.ErrorResponse = new ReplicateErrResponse { Error = ReplicateError.UseSnapshot };
                break;
            case FeedItem.LeaderBehind:
                message.ErrorResponse = new ReplicateErrResponse { Error = ReplicateError.LeaderBehind };
                break;
            case FeedItem.Diverged:
                message.ErrorResponse = new ReplicateErrResponse { Error = ReplicateError.Diverged };
                break;
        }

        return message;
    }
}
