using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Replication.Feed;

namespace Regatta.Api.Replication;

/// <summary>
/// Implements the gRPC service replication.v1.Snapshot, which sends a table's snapshot to a follower site: as files, or as a stream of its
/// content for followers that run Go Regatta (jamf/regatta).
/// </summary>
internal sealed class SnapshotService(ReplicationSource feeds, SnapshotCompression compression, StreamShutdownCanceller streams)
    : Snapshot.SnapshotBase
{
    public override Task Stream(SnapshotRequest request, IServerStreamWriter<SnapshotChunk> responseStream, ServerCallContext context)
    {
        RequestValidation.ThrowIfTableNameEmpty(request.Table);
        return streams.RunAsync(context, token => feeds.SendSnapshotAsync(IncomingGrpcCall.Of(context), request.Table, SendAsync, token));

        Task SendAsync(ReadOnlyMemory<byte> chunk, CancellationToken token) =>
            responseStream.WriteAsync(new SnapshotChunk { Data = WireBytes.Wrap(chunk), Len = (ulong)chunk.Length }, token);
    }

    public override async Task<FilesResponse> Files(FilesRequest request, ServerCallContext context)
    {
        RequestValidation.ThrowIfTableNameEmpty(request.Table);
        string? problem = request switch
        {
            { Fetch.Length: not 16 } => "invalid fetch: must be 16 bytes",
            { HistoryId.Length: not 16 } => "invalid history_id: must be 16 bytes",
            { Incarnation: > long.MaxValue } => $"invalid incarnation: must be at most {long.MaxValue}",
            _ => null,
        };
        if (problem is not null)
            throw ServerError.Invalid(problem).ToException();

        Incarnation incarnation = new(CommandProtoMapper.Id(request.HistoryId), (long)request.Incarnation);
        byte method = (byte)Math.Min(request.Call, byte.MaxValue);
        FilesResponse reply = new();
        await streams.RunAsync(context, async token => reply.Reply = WireBytes.Wrap(await feeds.ServeFilesAsync(
            IncomingGrpcCall.Of(context), request.Table, incarnation, CommandProtoMapper.Id(request.Fetch), method, request.Request.Memory,
            request.ForPromotion, ReplicationFeedMessages.ReadEpoch(request.FollowedEpoch), token)));
        await compression.CompressAsync(request, reply, context.CancellationToken);
        return reply;
    }
}
