using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.RemoteSites;

// At a relay: passes on the calls of other sites, and the leader site's answers.
internal sealed partial class LeaderSiteCalls
{
    /// <param name="send">Sends a reply to the caller. A unary call is a stream of one reply.</param>
    /// <exception cref="ServerException">The leader site's error, or why it has not answered.</exception>
    public async Task PassOnAsync<TRequest, TReply>(
        Method<TRequest, TReply> method, TRequest request, RelayOrder order, ServerCallContext context, Func<TReply, Task> send)
        where TRequest : class
        where TReply : class
    {
        Method<TRequest, TReply> streamed =
            new(MethodType.ServerStreaming, method.ServiceName, method.Name, method.RequestMarshaller, method.ResponseMarshaller);
        Metadata headers = [.. context.RequestHeaders.Where(SiteMetadata.IsPassedOn), SiteMetadata.Entry(GrpcCall.Of(context).Sites)];
        CallOptions options = new(headers, context.Deadline, context.CancellationToken);
        LeaderSiteAttempts attempts = Attempts(order with { Relays = order.Relays + 1 });
        for (bool isStarted = false; ;)
        {
            ChannelRoute route = attempts.Next();
            using AsyncServerStreamingCall<TReply> call = route.Invoker.AsyncServerStreamingCall(streamed, host: null, options, request);
            try
            {
                while (await call.ResponseStream.MoveNext(context.CancellationToken))
                {
                    isStarted = true;
                    await send(call.ResponseStream.Current);
                }

                PassOn(call.GetTrailers(), context);
                return;
            }
            catch (RpcException e)
            {
                bool mayRepeat = order.IsRepeatable || IsUndone(e);
                if (LeaveIfGone(e, route, attempts) && mayRepeat && !isStarted)
                    continue;
                PassOn(e.Trailers, context);
                throw RelayFailed(e, route, mayRepeat);
            }
        }
    }

    private static void PassOn(Metadata trailers, ServerCallContext context)
    {
        foreach (Metadata.Entry trailer in trailers.Where(SiteMetadata.IsPassedOn))
            context.ResponseTrailers.Add(trailer);
    }

    /// <summary>UNAVAILABLE from this node tells the caller that its write had no effect.</summary>
    private static ServerException RelayFailed(RpcException e, ChannelRoute route, bool mayRepeat)
    {
        bool isBroken = BrokenCall.NeverSent(e) || BrokenCall.Broke(e);
        if (!isBroken && (mayRepeat || e.StatusCode != StatusCode.Unavailable))
            return V1Errors.Read(e).ToException(WriteOutcomes.Of(e));
        string cause = $"at a relay, {LeaderSiteEndpoints.Describe(e, route.Address)}";
        return mayRepeat
            ? new ServerException(ErrorKind.Unavailable, cause)
            : new ServerException(ErrorKind.Unknown, $"{cause}: {Failures.FateUnknown}");
    }
}
