using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.RemoteSites;

// The part that runs at a relay site: forwards other sites' calls to the leader site, and returns its replies.
internal sealed partial class LeaderSiteCalls
{
    /// <summary>Relays another site's call to the leader site, and passes the replies back.</summary>
    /// <param name="send">Sends a reply to the caller. A unary call is treated as a stream with one reply.</param>
    /// <exception cref="ServerException">The leader site returned an error or did not answer.</exception>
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

    /// <summary>
    /// Converts the failure of a relayed call to an error for the caller. Never returns UNAVAILABLE for a write that might have been
    /// applied, because that status promises that the write had no effect.
    /// </summary>
    private static ServerException RelayFailed(RpcException e, ChannelRoute route, bool mayRepeat)
    {
        bool isBroken = BrokenCall.NeverSent(e) || BrokenCall.Broke(e);
        if (!isBroken && (mayRepeat || e.StatusCode != StatusCode.Unavailable))
            return V1Errors.ReadRemote(e).ToException(WriteOutcomes.Of(e));
        string cause = $"the call failed at a relay site: {LeaderSiteEndpoints.Describe(e, route.Address)}";
        return mayRepeat
            ? new ServerException(ErrorKind.Unavailable, cause)
            : new ServerException(ErrorKind.Unknown, $"{cause}; {Failures.FateUnknown}");
    }
}
