using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Sessions;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Features.GoRegatta;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Routing;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Forwards calls from a follower site to the leader site, and fails over between the leader site's nodes. A read is retried whenever a
/// node is unavailable. A write is retried only if it certainly had no effect. Thread-safe.
/// </summary>
/// <remarks>
/// Every call carries a session token, so that it cannot run against the wrong data. The token contains the id of the data set that this
/// site replicates (the history id). If the session has used the table before, the token also contains the table's incarnation number,
/// which changes when the table is recreated. If either value differs from the leader site's own, the leader site rejects the call without
/// executing it (guarantee G7 in docs/reference/guarantees.md). Go Regatta ignores the token.
/// </remarks>
internal sealed partial class LeaderSiteCallRunner(SiteChannels channels, SiteLeadership leadership, TimeProvider time)
{
    private const string ReplyTooLargeMessage = "the leader site's reply exceeds replication.max-recv-message-size-bytes";

    /// <summary>Never retries a write that might have been applied.</summary>
    /// <exception cref="ServerException">The call failed. The error says whether the write might have been applied anyway.</exception>
    public async Task<TReply> WriteAsync<TReply>(
        ForwardedCall call, Func<CallInvoker, CallOptions, AsyncUnaryCall<TReply>> method, CallDeadline deadline)
    {
        if (call.ClientCall.IsDryRun)
            await ReadAsync(call, (node, options) => method(DryRunInterceptor.Wrap(node), options), deadline);
        call.ClientCall.EndIfDryRun();
        LeaderSiteCallRouter attempts = CreateRouter(new CallRelayOptions(HopCount: 0, IsIdempotent: false, leadership.Upstream.Epoch));
        while (true)
        {
            ChannelRoute route = attempts.NextRoute();
            try
            {
                CallOptions options = CreateOptions(call, deadline.ExpiresAt, deadline.Token);
                if (call.ClientCall.CommitMessage is { Length: > 0 } message)
                    options.Headers!.Add(ForwardedCallHeaders.WriteMessageHeader, Uri.EscapeDataString(message));
                using AsyncUnaryCall<TReply> rpc = method(route.Invoker, options);
                TReply reply = await rpc;
                if (call.UpstreamKind == GoRegattaUpstream.Kind || IsRegattaResponse(rpc.GetTrailers()))
                    return reply;
                throw WrongSiteError(route);
            }
            catch (RpcException e)
            {
                if (!TryFailOver(e, route, attempts) || !IsNotApplied(e) || deadline.Token.IsCancellationRequested)
                    throw ToWriteError(e, route, call, deadline);
            }
        }
    }

    /// <summary>If a node is unavailable, retries on another.</summary>
    /// <param name="hedge">
    /// True to also send the call to a second node if the first is slow; see <see cref="HedgeAsync"/>. Use this for cheap, urgent calls.
    /// </param>
    /// <exception cref="ServerException">The leader site refused the call, or none of its nodes answered.</exception>
    public async Task<(TReply Reply, Metadata Trailers)> ReadAsync<TReply>(
        ForwardedCall call, Func<CallInvoker, CallOptions, AsyncUnaryCall<TReply>> method, CallDeadline deadline, bool hedge = false)
    {
        LeaderSiteCallRouter attempts = CreateRouter(new CallRelayOptions(HopCount: 0, IsIdempotent: true, leadership.Upstream.Epoch));
        while (true)
        {
            ChannelRoute route = attempts.NextRoute();
            try
            {
                return await (hedge ? HedgeAsync(SendAsync, route, attempts, deadline.Token) : SendAsync(route, deadline.Token));
            }
            catch (RpcException e)
            {
                if (TryFailOver(e, route, attempts) && !deadline.Token.IsCancellationRequested)
                    continue;
                throw IsTimeout(e, deadline)
                    ? deadline.ExpiredError($"the leader site did not answer in time; {RaftErrors.LocalReadsHint}")
                    : ToReadError(e, route, call);
            }
        }

        async Task<(TReply, Metadata)> SendAsync(ChannelRoute route, CancellationToken token)
        {
            using AsyncUnaryCall<TReply> rpc = method(route.Invoker, CreateOptions(call, deadline.ExpiresAt, token));
            return (await rpc, rpc.GetTrailers());
        }
    }

    /// <summary>
    /// Fails over to another node only before the first reply, because the other node's stream could be at a different revision.
    /// </summary>
    /// <returns>The gRPC trailers that the leader site sent.</returns>
    public async Task<Metadata> StreamAsync<TReply>(
        ForwardedCall call, Func<CallInvoker, CallOptions, AsyncServerStreamingCall<TReply>> method, Func<TReply, Task> send)
    {
        CancellationToken token = call.ClientCall.Cancellation;
        LeaderSiteCallRouter attempts = CreateRouter(new CallRelayOptions(HopCount: 0, IsIdempotent: true, leadership.Upstream.Epoch));
        while (true)
        {
            ChannelRoute route = attempts.NextRoute();
            using AsyncServerStreamingCall<TReply> stream = method(route.Invoker, CreateOptions(call, call.ClientCall.Deadline, token));
            for (bool isStarted = false; ; isStarted = true)
            {
                try
                {
                    if (!await stream.ResponseStream.MoveNext(token))
                        return stream.GetTrailers();
                }
                catch (RpcException e)
                {
                    if (TryFailOver(e, route, attempts) && !isStarted && !token.IsCancellationRequested)
                        break;
                    throw ToReadError(e, route, call);
                }

                await send(stream.ResponseStream.Current);
            }
        }
    }

    private static SeenTable GetSeenTable(ForwardedCall call) =>
        (call.IgnoresSession ? null : call.ClientCall.Session?.Find(call.HistoryId, call.Table.Span))
            ?? new SeenTable(call.HistoryId, SeenTable.NoIncarnation, call.SeenRevision);

    private static CallOptions CreateOptions(ForwardedCall call, DateTime deadline, CancellationToken cancellationToken)
    {
        Metadata headers = [SessionToken.Empty.With(call.Table.Span, GetSeenTable(call)).Entry];
        if (call.FollowerPosition is { } state)
            headers.Add(ForwardedCallHeaders.ToHeader(state));
        if (call.Caller.IsAuthenticated)
            headers.Add(ForwardedCallHeaders.ToHeader(call.Caller));
        if (call.IsRenewal)
            headers.Add(ForwardedCallHeaders.RenewalHeader, "true");
        if (call.TablesToken is { } token)
            headers.Add("authorization", $"Bearer {token}");
        return new CallOptions(headers, deadline, cancellationToken);
    }

    /// <summary>
    /// Whether the response came from a Regatta node, which puts a session token in its trailers. Proxies and Go Regatta (jamf/regatta) do
    /// not.
    /// </summary>
    private static bool IsRegattaResponse(Metadata trailers) => trailers.Get(SessionToken.MetadataName) is not null;

    /// <summary>
    /// Whether the write certainly had no effect. UNAVAILABLE alone is no proof: a proxy can return it for a write that it has forwarded.
    /// </summary>
    private static bool IsNotApplied(RpcException e) =>
        BrokenCall.NeverSent(e) || (e.StatusCode == StatusCode.Unavailable && WriteOutcomes.Of(e) == WriteOutcome.NotApplied);

    /// <summary>
    /// Whether the call timed out without an answer. A timeout can appear as DEADLINE_EXCEEDED or as CANCELLED, because the gRPC deadline
    /// and the cancellation token expire at about the same time.
    /// </summary>
    private static bool IsTimeout(RpcException e, CallDeadline deadline) => !IsRegattaResponse(e.Trailers)
        && (e.StatusCode == StatusCode.DeadlineExceeded
            || (e.StatusCode == StatusCode.Cancelled && deadline.Token.IsCancellationRequested));

    /// <summary>Whether this node closed the connection itself, because it is shutting down or the leader site has changed.</summary>
    private static bool IsClosedLocally(RpcException e) => e.StatusCode == StatusCode.Cancelled && !IsRegattaResponse(e.Trailers);

    private static ServerException ToWriteError(RpcException e, ChannelRoute route, ForwardedCall call, CallDeadline deadline)
    {
        string cause = LeaderSiteChannelFactory.DescribeFailure(e, route.Address);
        if (BrokenCall.NeverSent(e))
            return new ServerException(ErrorKind.Unavailable, $"{cause}; {RaftErrors.NotAppliedMessage}; {RaftErrors.LocalReadsHint}");
        if (WriteOutcomes.Of(e) != WriteOutcome.Unknown)
            return ToClientError(e, route, call);
        if (BrokenCall.ReplyWasTooLarge(e))
            return new ServerException(ErrorKind.Unknown, $"{ReplyTooLargeMessage}; {RaftErrors.UnknownOutcomeMessage}");
        if (IsTimeout(e, deadline))
            return deadline.ExpiredError("the leader site did not answer in time; " + RaftErrors.UnknownOutcomeMessage);
        if (BrokenCall.Broke(e) || IsClosedLocally(e))
            return new ServerException(ErrorKind.Unknown, $"{cause}; {RaftErrors.UnknownOutcomeMessage}");
        if (e.StatusCode == StatusCode.Unavailable)
        {
            return new ServerException(
                ErrorKind.Unknown,
                $"the leader site returned an error: {V1Errors.FromRemoteRpcException(e).Message}; {RaftErrors.UnknownOutcomeMessage}");
        }

        return ToClientError(e, route, call);
    }

    private static ServerException WrongSiteError(ChannelRoute route) => new(
        ErrorKind.Unknown,
        $"the write was applied at {route.Address.Authority}, but will not appear at this site, "
            + "which does not replicate from that server; check this site's replication.leader-address",
        WriteOutcome.Applied);

    private static ServerException ToReadError(RpcException e, ChannelRoute route, ForwardedCall call)
    {
        if (BrokenCall.ReplyWasTooLarge(e))
        {
            return new ServerException(
                ErrorKind.ResourceExhausted, $"{ReplyTooLargeMessage}; set a limit and read the range in pages, or read serializably");
        }

        if (BrokenCall.NeverSent(e) || BrokenCall.Broke(e) || IsClosedLocally(e))
        {
            return new ServerException(
                ErrorKind.Unavailable, $"{LeaderSiteChannelFactory.DescribeFailure(e, route.Address)}; {RaftErrors.LocalReadsHint}");
        }

        return ToClientError(e, route, call);
    }

    private static ServerException ToClientError(RpcException e, ChannelRoute route, ForwardedCall call)
    {
        ServerError error = V1Errors.FromRemoteRpcException(e);
        if (error.Kind == ErrorKind.NotLeaderSite)
            return error.ToException();
        if (e.StatusCode == StatusCode.FailedPrecondition
            && SessionToken.TryParse(e.Trailers.GetValue(SessionToken.MetadataName), out SessionToken? remoteToken, out _))
        {
            if (remoteToken.OtherHistory(call.HistoryId, call.Table.Span) is { } otherHistory)
            {
                return ServerError.FailedPrecondition(
                    $"the leader site at {route.Address.Authority} belongs to deployment {otherHistory:N}, "
                        + $"but this site follows deployment {call.HistoryId:N}; nothing was written there. "
                        + "Either this site's replication.leader-address is wrong, or the leader site was recreated").ToException();
            }

            // If the leader site has recreated the table, or discarded writes that the client has seen, the client's session is out of
            // date. Update it from the token in the leader site's reply, because this node might not know of the change yet.
            if (remoteToken.Find(call.HistoryId, call.Table.Span) is { } remoteTable && remoteTable != GetSeenTable(call))
                call.ClientCall.Session = call.ClientCall.Session?.With(call.Table.Span, remoteTable);
        }

        return new ServerException(error with { Message = "leader error: " + error.Message }, WriteOutcomes.Of(e));
    }

    /// <returns>True if the node is unavailable and there is another route to try.</returns>
    private static bool TryFailOver(RpcException e, ChannelRoute route, LeaderSiteCallRouter attempts)
    {
        if (e.StatusCode is StatusCode.DeadlineExceeded or StatusCode.Cancelled && !IsRegattaResponse(e.Trailers))
            attempts.RecordTimeout(route);
        return (e.StatusCode == StatusCode.Unavailable || BrokenCall.NeverSent(e) || BrokenCall.Broke(e)) && attempts.FailOver(route, e);
    }

    private LeaderSiteCallRouter CreateRouter(CallRelayOptions relay) =>
        new(channels.Upstream, channels.LeaderSite, leadership, relay, time);
}
