using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.RemoteSites;

// The part that runs at a relay site: forwards other sites' calls to the leader site, and returns its replies.
internal sealed partial class LeaderSiteCallRunner
{
    /// <param name="send">Sends a reply to the caller. A unary call is treated as a stream with one reply.</param>
    /// <exception cref="ServerException">The leader site returned an error or did not answer.</exception>
    public async Task RelayAsync<TRequest, TReply>(
        Method<TRequest, TReply> method, TRequest request, CallRelayOptions relay, ServerCallContext context, Func<TReply, Task> send)
        where TRequest : class
        where TReply : class
    {
        Method<TRequest, TReply> streaming =
            new(MethodType.ServerStreaming, method.ServiceName, method.Name, method.RequestMarshaller, method.ResponseMarshaller);
        Metadata headers =
        [
            .. context.RequestHeaders.Where(ForwardedCallHeaders.IsForwardedByRelay),
            ForwardedCallHeaders.ToRelayPathHeader(IncomingGrpcCall.Of(context).ForwardingPath),
        ];
        CallOptions options = new(headers, context.Deadline, context.CancellationToken);
        LeaderSiteCallRouter attempts = CreateRouter(relay with { HopCount = relay.HopCount + 1 });
        for (bool isStarted = false; ;)
        {
            ChannelRoute route = attempts.NextRoute();
            using AsyncServerStreamingCall<TReply> call = route.Invoker.AsyncServerStreamingCall(streaming, host: null, options, request);
            try
            {
                while (await call.ResponseStream.MoveNext(context.CancellationToken))
                {
                    isStarted = true;
                    await send(call.ResponseStream.Current);
                }

                CopyTrailers(call.GetTrailers(), context);
                return;
            }
            catch (RpcException e)
            {
                bool canRetry = relay.IsIdempotent || IsNotApplied(e);
                if (TryFailOver(e, route, attempts) && canRetry && !isStarted)
                    continue;
                CopyTrailers(e.Trailers, context);
                throw ToRelayError(e, route, canRetry);
            }
        }
    }

    private static void CopyTrailers(Metadata trailers, ServerCallContext context)
    {
        foreach (Metadata.Entry trailer in trailers.Where(ForwardedCallHeaders.IsForwardedByRelay))
            context.ResponseTrailers.Add(trailer);
    }

    /// <summary>
    /// Never returns UNAVAILABLE for a write that might have been applied, because that status promises that the write had no effect.
    /// </summary>
    private static ServerException ToRelayError(RpcException e, ChannelRoute route, bool canRetry)
    {
        if (BrokenCall.ReplyWasTooLarge(e) && !canRetry)
            return new ServerException(ErrorKind.Unknown, $"at a relay site, {ReplyTooLargeMessage}; {RaftErrors.UnknownOutcomeMessage}");
        if (BrokenCall.ReplyWasTooLarge(e))
            return new ServerException(ErrorKind.ResourceExhausted, $"at a relay site, {ReplyTooLargeMessage}");
        bool isBroken = BrokenCall.NeverSent(e) || BrokenCall.Broke(e);
        if (!isBroken && (canRetry || e.StatusCode != StatusCode.Unavailable))
            return V1Errors.FromRemoteRpcException(e).ToException(WriteOutcomes.Of(e));
        string cause = $"the call failed at a relay site: {LeaderSiteChannelFactory.DescribeFailure(e, route.Address)}";
        if (canRetry)
            return new ServerException(ErrorKind.Unavailable, cause);
        return new ServerException(ErrorKind.Unknown, $"{cause}; {RaftErrors.UnknownOutcomeMessage}");
    }
}
