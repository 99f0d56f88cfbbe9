using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.Protocol.Parsing;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server;

namespace Regatta.Api.RemoteSites;

internal static class ReplicationMessageMapper
{
    public static ReplicateRequest ToRequest(string table, FeedPosition position)
    {
        ReplicateRequest request =
            new() { Table = ByteString.CopyFromUtf8(table), LeaderIndex = (ulong)position.NextRevision, Follow = true };
        if (position.Incarnation is { } incarnation)
        {
            request.HistoryId = CommandProtoMapper.Id(incarnation.History);
            request.Incarnation = (ulong)incarnation.Number;
        }

        request.ChainHash = WireBytes.EncodeHash(position.Chain);
        request.FollowedEpoch = position.FollowedEpoch.Number > 0 ? CommandProtoMapper.ToProto(position.FollowedEpoch) : null;
        request.TableEpoch = position.TableEpoch is { } epoch ? CommandProtoMapper.ToProto(epoch) : null;
        return request;
    }

    public static PulledItem ToItem(TableUpdate update) => ToItem(update, RemoteMessageParser.Shared);

    public static PulledItem ToItem(TableUpdate update, RemoteMessageParser parser)
    {
        ReplicateResponse message = update.State ?? throw new InvalidDataException("the leader site sent an update without a state");
        try
        {
            if (!update.Commands.IsEmpty)
                message.CommandsResponse = parser.Parse(ReplicateCommandsResponse.Parser, update.Commands.Memory);
            return ToItem(message);
        }
        catch (InvalidProtocolBufferException e)
        {
            throw new InvalidDataException($"the leader site sent changes that cannot be read: {e.Message}", e);
        }
        catch (InvalidDataException e) when (RemoteMessageParser.NeverFits(e))
        {
            return ToSnapshotRequest(message, e.Message);
        }
    }

    /// <summary>Replaces changes that this node has no memory for. The upstream would send the same again.</summary>
    public static PulledItem ToSnapshotRequest(ReplicateResponse state, string reason)
    {
        PulledItem pulled = ToItem(state);
        return pulled with { Item = new FeedItem.UseSnapshot { Reason = reason, BytesBehind = pulled.Item.BytesBehind } };
    }

    /// <summary>
    /// Removes the commands from a processed update, and converts the rest to a <c>PulledItem</c>. Enumerators and streams reference the
    /// update until the next one arrives, which would otherwise keep the commands in memory.
    /// </summary>
    public static PulledItem WithoutCommands(TableUpdate update)
    {
        (update.Commands, update.State.CommandsResponse) = (ByteString.Empty, new ReplicateCommandsResponse());
        return ToItem(update);
    }

    public static PulledItem ToItem(ReplicateResponse message) => ToItem(message, CommandProtoMapper.FromProto);

    /// <summary>Converts a message of a leader site that is expected to run Go Regatta.</summary>
    public static PulledItem ToGoItem(ReplicateResponse message) => ToItem(message, CommandProtoMapper.FromGoProto);

    private static PulledItem ToItem(ReplicateResponse message, Func<Protocol.Mvcc.Command, TableCommand> read)
    {
        Incarnation? incarnation = message.HistoryId.Length == 16
            ? new Incarnation(new Guid(message.HistoryId.Span, bigEndian: true), (long)message.Incarnation)
            : null;
        FeedItem item = message switch
        {
            { CommandsResponse: { } commands } => new FeedItem.Commands([.. commands.Commands.Select(command => ToCommand(command, read))]),
            { ErrorResponse.Error: ReplicateError.UseSnapshot } => new FeedItem.UseSnapshot(),
            { ErrorResponse.Error: ReplicateError.LeaderBehind } => new FeedItem.LeaderBehind(),
            { ErrorResponse.Error: ReplicateError.Diverged } => new FeedItem.Diverged(
                incarnation ?? throw new InvalidDataException(
                    "the leader site reports that the table has diverged, but its reply is incomplete")),
            { ErrorResponse: { } error } =>
                throw new InvalidDataException($"the leader site sent the unknown error {(int)error.Error}"),
            _ => new FeedItem.CaughtUp(),
        };
        return new PulledItem(item with { BytesBehind = (long)Math.Min(message.BehindBytes, long.MaxValue) },
            ToRevision(message.LeaderIndex), incarnation)
        { CompactedRevision = ToRevision(message.Compacted), IsStaged = message.Staged };
    }

    private static RevisionedCommand ToCommand(ReplicateCommand message, Func<Protocol.Mvcc.Command, TableCommand> read)
    {
        TableCommand command = read(
            message.Command ?? throw new InvalidDataException($"the leader site sent revision {message.LeaderIndex} without a command"));
        if (message.Origin is { TimeMs: >= 0 } origin)
            command = command with { Origin = new CommandOrigin(origin.Author, origin.TimeMs) { Message = origin.Message } };
        return new RevisionedCommand(ToRevision(message.LeaderIndex), command)
        {
            Trace = message.Trace.Length == TraceEncoding.Length ? TraceEncoding.Read(message.Trace.Span) : null,
        };
    }

    private static long ToRevision(ulong index)
    {
        if (index <= long.MaxValue)
            return (long)index;
        throw new InvalidDataException($"the leader site sent revision {index}, which is out of range");
    }
}
