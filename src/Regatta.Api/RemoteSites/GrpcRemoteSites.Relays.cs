using System.Collections.Immutable;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Leadership;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Api.RemoteSites;

// The calls for choosing a site to replicate from, and for reaching the leader site through a relay. Offer asks a site which tables it can
// supply, and Trace detects replication cycles. Both use the gossip connections: on the replication connection, a slow snapshot transfer
// could delay them and make the other site look dead.
internal sealed partial class GrpcRemoteSites
{
    /// <summary>The state used to decide whether calls to the leader site go through a relay. If null, they never do.</summary>
    public SiteLeadership? Leadership { private get; init; }

    public Uri UpstreamNode => endpoints.CurrentAddress;

    public void RedirectLeaderSite(ImmutableArray<Uri> addresses) => leaderSite.Redirect(addresses, (int)options.RaftNodeId);

    public void RedirectUpstream(ImmutableArray<Uri> addresses, int firstIndex)
    {
        // So far, calls to the leader site have gone to the node that replication chose. Keep it: any other node might be silent.
        if (endpoints.Count > 0 && endpoints.Addresses.SequenceEqual(leaderSite.Addresses))
            leaderSite.Redirect(endpoints.Addresses, endpoints.Current.Index);
        endpoints.Redirect(addresses, firstIndex);
        _followClient.CloseStreamsToRemovedNodes();
    }

    public async Task<bool> TryPreconnectUpstreamAsync(Uri node, Guid history, CancellationToken cancellationToken)
    {
        // Channels connect only for a call. Its answer does not matter, and this one is small.
        CallOptions options = new(deadline: DeadlineAfter(ResponseTimeout), cancellationToken: cancellationToken);
        OfferRequest request = new() { HistoryId = CommandProtoMapper.Id(history) };
        using AsyncUnaryCall<OfferResponse> call = new Metadata.MetadataClient(endpoints.GetInvoker(node)).OfferAsync(request, options);
        try
        {
            await call;
            return true;
        }
        catch (RpcException e)
        {
            cancellationToken.ThrowIfCancellationRequested();
            return e.StatusCode is not (StatusCode.Unavailable or StatusCode.DeadlineExceeded) && !BrokenCall.Broke(e);
        }
    }

    public Task<OfferResponse> GetOfferAsync(Uri node, OfferRequest request, CancellationToken cancellationToken) =>
        CallNodeAsync(() => GossipClient(node).OfferAsync(request, cancellationToken: cancellationToken), cancellationToken);

    public Task<TraceResponse> TraceUpstreamsAsync(Uri node, TraceRequest request, CancellationToken cancellationToken) =>
        CallNodeAsync(() => GossipClient(node).TraceAsync(request, cancellationToken: cancellationToken), cancellationToken);

    /// <summary>Makes an idempotent call to the leader site, and tries the next route whenever a node is unreachable.</summary>
    private async Task<TReply> CallLeaderSiteAsync<TReply>(
        Func<CallInvoker, AsyncUnaryCall<TReply>> call, Func<RpcException, bool> isUnreachable, CancellationToken cancellationToken)
    {
        CallRelayOptions relayOptions = new(HopCount: 0, IsIdempotent: true, Leadership?.Upstream.Epoch ?? default);
        LeaderSiteCallRouter attempts = new(endpoints, leaderSite, Leadership, relayOptions, time);
        while (true)
        {
            ChannelRoute route = attempts.NextRoute();
            try
            {
                return await call(route.Invoker);
            }
            catch (RpcException e)
            {
                cancellationToken.ThrowIfCancellationRequested();
                bool isUnavailable = isUnreachable(e) || BrokenCall.Broke(e);
                if (isUnavailable && attempts.FailOver(route, e) && e.StatusCode != StatusCode.DeadlineExceeded)
                    continue;
                throw new LeaderSiteException(
                    isUnavailable ? LeaderSiteFailure.Unreachable : LeaderSiteFailure.Refused,
                    LeaderSiteChannelFactory.DescribeFailure(e, route.Address), e);
            }
        }
    }
}
