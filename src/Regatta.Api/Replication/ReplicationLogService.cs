using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Replication;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Calls;
using Regatta.Server.Replication.Feed;

namespace Regatta.Api.Replication;

internal sealed class ReplicationLogService(ReplicationSource feeds, FollowerStreamServer followers, StreamShutdownCanceller streams)
    : Log.LogBase
{
    // A broken connection loses at most one part.
    private const int PartBytes = 16 << 10;

    public override Task Follow(
        IAsyncStreamReader<FollowRequest> requestStream, IServerStreamWriter<FollowResponse> responseStream, ServerCallContext context) =>
        streams.RunAsync(context, token =>
            followers.ServeAsync(IncomingGrpcCall.Of(context), requestStream.ReadAllAsync(token), responseStream.WriteAsync, token));

    public override Task Replicate(
        ReplicateRequest request, IServerStreamWriter<ReplicateResponse> responseStream, ServerCallContext context) =>
        streams.RunAsync(context, async token =>
        {
            Call call = IncomingGrpcCall.Of(context);
            await foreach (PulledItem item in feeds.StreamChangesAsync(
                call, request.Table, ReplicationFeedMessages.ReadPosition(request), request.Follow, request.ForPromotion, token))
            {
                ReplicateResponse message = ToResponse(item, request);
                if (request.Received is null || message.CommandsResponse is null)
                    await responseStream.WriteAsync(message, token);
                else
                    await WriteInPartsAsync(responseStream, message, request.Received, call.ReplyMemory, token);
            }
        });

    /// <summary>Sends a batch so that the caller can resume it after a broken connection.</summary>
    private static async Task WriteInPartsAsync(
        IServerStreamWriter<ReplicateResponse> stream, ReplicateResponse message, BatchPrefix received, IReplyMemoryBudget memory,
        CancellationToken token)
    {
        ByteString commands = message.CommandsResponse.ToByteString();
        message.ClearResponse();
        SplitBatch batch = new(commands, received);
        // If the port is short of memory, the batch goes out as one part, and waits for memory like any large message.
        int partBytes = memory.TryReserve(commands.Length) ? PartBytes : int.MaxValue;
        while (!batch.IsFullySent)
            await stream.WriteAsync(new ReplicateResponse(message) { Part = batch.NextPart(partBytes) }, token);
        memory.TrimReservation(0);
    }

    private static ReplicateResponse ToResponse(PulledItem pulled, ReplicateRequest request)
    {
        bool hasHistory = !request.HistoryId.IsEmpty;
        ReplicateResponse message = ReplicationFeedMessages.ToStateResponse(pulled, hasHistory);
        if (pulled is { Item: FeedItem.Commands commands, Incarnation: { } incarnation })
            message.CommandsResponse = ReplicationFeedMessages.ToCommandsResponse(request.Table, incarnation, commands, hasHistory);
        return message;
    }
}
