using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Replication;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Replication.Feed;

namespace Regatta.Api.Replication;

internal sealed class ReplicationLogService(ReplicationSource feeds, FollowerStreamServer followers, StreamShutdownCanceller streams)
    : Log.LogBase
{
    public override Task Follow(
        IAsyncStreamReader<FollowRequest> requestStream, IServerStreamWriter<FollowResponse> responseStream, ServerCallContext context) =>
        streams.RunAsync(context, token =>
            followers.ServeAsync(IncomingGrpcCall.Of(context), requestStream.ReadAllAsync(token), responseStream.WriteAsync, token));

    public override Task Replicate(
        ReplicateRequest request, IServerStreamWriter<ReplicateResponse> responseStream, ServerCallContext context) =>
        streams.RunAsync(context, async token =>
        {
            await foreach (PulledItem item in feeds.StreamChangesAsync(
                IncomingGrpcCall.Of(context), request.Table, ReplicationFeedMessages.ReadPosition(request), request.Follow,
                request.ForPromotion, token))
                await responseStream.WriteAsync(ToResponse(item, request), token);
        });

    private static ReplicateResponse ToResponse(PulledItem pulled, ReplicateRequest request)
    {
        bool hasHistory = !request.HistoryId.IsEmpty;
        ReplicateResponse message = ReplicationFeedMessages.ToStateResponse(pulled, hasHistory);
        if (pulled is { Item: FeedItem.Commands commands, Incarnation: { } incarnation })
            message.CommandsResponse = ReplicationFeedMessages.ToCommandsResponse(request.Table, incarnation, commands, hasHistory);
        return message;
    }
}
