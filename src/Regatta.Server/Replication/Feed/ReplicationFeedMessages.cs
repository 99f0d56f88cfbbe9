using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Calls;
using Regatta.Tables;

namespace Regatta.Server.Replication.Feed;

internal static class ReplicationFeedMessages
{
    private static readonly ServerError IndexMustBePositive = ServerError.Invalid(
        "invalid leaderIndex: leaderIndex must be greater than 0");
    private static readonly ServerError IndexTooLarge = ServerError.Invalid(
        $"invalid leaderIndex: leaderIndex must be at most {long.MaxValue}");
    private static readonly ServerError InvalidHistoryId = ServerError.Invalid("invalid history_id: must be empty or 16 bytes");
    private static readonly ServerError IncarnationTooLarge = ServerError.Invalid($"invalid incarnation: must be at most {long.MaxValue}");
    private static readonly ServerError InvalidChainHashError =
        ServerError.Invalid($"invalid chain_hash: must be empty or {ChainHash.SizeInBytes} bytes");

    /// <exception cref="ServerException">The request is invalid.</exception>
    public static FeedPosition ReadPosition(ReplicateRequest request)
    {
        RequestValidation.ThrowIfTableNameEmpty(request.Table);
        ServerError? error = request switch
        {
            { LeaderIndex: 0 } => IndexMustBePositive,
            { LeaderIndex: > long.MaxValue } => IndexTooLarge,
            { HistoryId.Length: not (0 or 16) } => InvalidHistoryId,
            { Incarnation: > long.MaxValue } => IncarnationTooLarge,
            { ChainHash.Length: not (0 or ChainHash.SizeInBytes) } => InvalidChainHashError,
            _ => null,
        };
        if (error is not null)
            throw error.ToException();
        Incarnation? incarnation = null;
        if (!request.HistoryId.IsEmpty)
            incarnation = new Incarnation(CommandProtoMapper.Id(request.HistoryId), (long)request.Incarnation);
        return new FeedPosition((long)request.LeaderIndex, incarnation, WireBytes.DecodeChainHash(request.ChainHash))
        {
            FollowedEpoch = ReadEpoch(request.FollowedEpoch),
            TableEpoch = request.TableEpoch is null ? null : ReadEpoch(request.TableEpoch),
        };
    }

    /// <exception cref="ServerException">The epoch's ids are not 16 bytes long.</exception>
    public static SiteEpoch ReadEpoch(Protocol.Mvcc.SiteEpoch? epoch)
    {
        if (epoch is null or { Site.Length: 16, By.Length: 16 })
            return CommandProtoMapper.FromProto(epoch);
        throw ServerError.Invalid("invalid epoch: the fields 'site' and 'by' must be 16 bytes each").ToException();
    }

    /// <summary>
    /// Builds the part of a replication response that reports the table's state and any error. The changes are encoded separately.
    /// </summary>
    /// <param name="includeHistory">
    /// Whether to include the table's history id and incarnation. False if the follower runs Go Regatta.
    /// </param>
    public static ReplicateResponse ToStateResponse(PulledItem pulled, bool includeHistory)
    {
        ReplicateResponse message = new()
        {
            LeaderIndex = (ulong)pulled.LeaderSiteRevision,
            BehindBytes = (ulong)pulled.Item.BytesBehind,
            Compacted = (ulong)pulled.CompactedRevision,
            Staged = pulled.IsStaged,
            ErrorResponse = pulled.Item switch
            {
                FeedItem.UseSnapshot => new ReplicateErrResponse { Error = ReplicateError.UseSnapshot },
                FeedItem.LeaderBehind => new ReplicateErrResponse { Error = ReplicateError.LeaderBehind },
                FeedItem.Diverged => new ReplicateErrResponse { Error = ReplicateError.Diverged },
                _ => null,
            },
        };
        if (includeHistory && pulled.Incarnation is { } incarnation)
        {
            message.HistoryId = CommandProtoMapper.Id(incarnation.History);
            message.Incarnation = (ulong)incarnation.Number;
        }

        return message;
    }

    public static ReplicateCommandsResponse ToCommandsResponse(
        ByteString table, Incarnation incarnation, FeedItem.Commands commands, bool includeHistory)
    {
        ReplicateCommandsResponse message = new();
        message.Commands.AddRange(commands.Items.Select(command => new ReplicateCommand
        {
            LeaderIndex = (ulong)command.Revision,
            Command = CommandProtoMapper.ToProto(table, command),
            Trace = EncodeTrace(incarnation, command.Revision),
            Origin = command.Command.Origin is { } origin && includeHistory
                ? new WriteOrigin { Author = origin.Author, TimeMs = origin.UnixTimeMs, Message = origin.Message }
                : null,
        }));
        return message;
    }

    private static ByteString EncodeTrace(Incarnation incarnation, long revision)
    {
        if (TracedWrites.Find(incarnation, revision) is not { } trace)
            return ByteString.Empty;
        byte[] bytes = new byte[TraceEncoding.Length];
        TraceEncoding.Write(trace, bytes);
        return UnsafeByteOperations.UnsafeWrap(bytes);
    }
}
