using System.Collections.Immutable;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Sites;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Api.RemoteSites;

// The calls for choosing a site to replicate from, and for reaching the leader site through a relay. Offer asks a site which tables it can
// supply, and Trace detects replication cycles. Both use the gossip connections: on the replication connection, a slow snapshot transfer
// could delay them and make the other site look dead.
internal sealed partial class GrpcRemoteSites
{
    /// <summary>The state used to decide whether calls to the leader site go through a relay. If null, they never do.</summary>
    public SiteLeadership? Leadership { private get; init; }

    public Uri UpstreamNode => endpoints.Current.Address;

    public void RedirectLeaderSite(ImmutableArray<Uri> addresses) => leaderSite.Redirect(addresses, (int)options.RaftNodeId);

    public void RedirectUpstream(ImmutableArray<Uri> addresses, int first)
    {
        endpoints.Redirect(addresses, first);
        _stream.EndUnlisted();
    }

    public async Task PrepareUpstreamAsync(Uri node, CancellationToken cancellationToken)
    {
        // Channels connect only for a call. Its answer does not matter.
        CallOptions options = new(deadline: (time.GetUtcNow() + AnswerTimeout).UtcDateTime, cancellationToken: cancellationToken);
        using AsyncUnaryCall<MetadataResponse> call = new Metadata.MetadataClient(endpoints.InvokerOf(node)).GetAsync(new(), options);
        await ((Task)call.ResponseAsync).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    public Task<OfferResponse> OfferAsync(Uri node, OfferRequest request, CancellationToken cancellationToken) => AskAsync(
        () => new Metadata.MetadataClient(_gossip.To(node).Current.Invoker).OfferAsync(request, cancellationToken: cancellationToken),
        cancellationToken);

    public Task<TraceResponse> TraceAsync(Uri node, TraceRequest request, CancellationToken cancellationToken) => AskAsync(
        () => new Metadata.MetadataClient(_gossip.To(node).Current.Invoker).TraceAsync(request, cancellationToken: cancellationToken),
        cancellationToken);

    /// <summary>Makes an idempotent call to the leader site, and tries the next route whenever a node is unreachable.</summary>
    private async Task<TReply> CallLeaderSiteAsync<TReply>(
        Func<CallInvoker, AsyncUnaryCall<TReply>> call, Func<RpcException, bool> isUnreachable, CancellationToken cancellationToken)
    {
        RelayOrder order = new(Relays: 0, IsRepeatable: true, Leadership?.Upstream.Epoch ?? default);
        LeaderSiteAttempts attempts = new(endpoints, leaderSite, Leadership, order, time);
        while (true)
        {
            ChannelRoute route = attempts.Next();
            try
            {
                return await call(route.Invoker);
            }
            catch (RpcException e)
            {
                cancellationToken.ThrowIfCancellationRequested();
                bool isGone = isUnreachable(e) || BrokenCall.Broke(e);
                if (isGone && attempts.Leave(route, e) && e.StatusCode != StatusCode.DeadlineExceeded)
                    continue;
                throw new LeaderSiteException(
                    isGone ? LeaderSiteFailure.Unreachable : LeaderSiteFailure.Refused, LeaderSiteEndpoints.Describe(e, route.Address), e);
            }
        }
    }
}
