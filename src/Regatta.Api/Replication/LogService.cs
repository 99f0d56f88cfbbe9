using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Replication;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Sites.Feed;

namespace Regatta.Api.Replication;

/// <summary>Implements the gRPC service replication.v1.Log, which streams the changes of tables to follower sites.</summary>
internal sealed class LogService(TableFeeds feeds, FollowerStreams followers, OpenStreams streams) : Log.LogBase
{
    public override Task Follow(
        IAsyncStreamReader<FollowRequest> requestStream, IServerStreamWriter<FollowResponse> responseStream, ServerCallContext context) =>
        streams.RunAsync(context, token =>
            followers.ServeAsync(GrpcCall.Of(context), requestStream.ReadAllAsync(token), responseStream.WriteAsync, token));

    public override Task Replicate(
        ReplicateRequest request, IServerStreamWriter<ReplicateResponse> responseStream, ServerCallContext context) =>
        streams.RunAsync(context, async token =>
        {
            await foreach (PulledItem item in feeds.ChangesAsync(
                GrpcCall.Of(context), request.Table, FeedMessages.Position(request), request.Follow, request.ForPromotion, token))
                await responseStream.WriteAsync(Message(item, request), token);
        });

    private static ReplicateResponse Message(PulledItem pulled, ReplicateRequest request)
    {
        bool hasHistory = !request.HistoryId.IsEmpty;
        ReplicateResponse message = FeedMessages.State(pulled, hasHistory);
        if (pulled is { Item: FeedItem.Commands commands, Incarnation: { } incarnation })
            message.CommandsResponse = FeedMessages.Commands(request.Table, incarnation, commands, hasHistory);
        return message;
    }
}
