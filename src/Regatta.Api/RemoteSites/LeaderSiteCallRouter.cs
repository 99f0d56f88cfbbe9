using Grpc.Core;
using Grpc.Core.Interceptors;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Server;
using Regatta.Server.Leadership;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Chooses where to send each attempt of a call to the leader site. Tries each of the leader site's nodes, and falls back to the relay site
/// if none answers. The caller decides whether a retry is safe. Not thread-safe.
/// </summary>
/// <param name="leadership">If null, the call never goes through a relay.</param>
internal sealed class LeaderSiteCallRouter(
    ChannelSet relay, ChannelSet leaderSite, SiteLeadership? leadership, CallRelayOptions relayOptions, TimeProvider time)
{
    private readonly bool _hadRelayAtStart = leadership?.Upstream.Relay is not null;
    private bool _isRelayed = leadership?.Upstream is { Relay: not null, ForwardsViaRelay: true };

    // If this site replicates directly from the leader site, share the replication channels. When replication fails over to another node,
    // these calls then move with it.
    private readonly ChannelSet _directChannels = relay.Addresses.SequenceEqual(leaderSite.Addresses) ? relay : leaderSite;
    private bool _hasResponse;
    private int _failureCount;
    private long _attemptStartedAt;

    private ChannelSet CurrentChannels => _isRelayed ? relay : _directChannels;

    /// <summary>
    /// Returns the route for the next attempt. Throws if there is no address, which happens when this site has just stopped being the
    /// leader site and does not yet know its successor's address.
    /// </summary>
    public ChannelRoute NextRoute()
    {
        _attemptStartedAt = time.GetTimestamp();
        if (CurrentChannels.Count > 0)
            return WithRelayHeader(CurrentChannels.Current);
        throw ServerError.NotLeaderSite.ToException();
    }

    /// <summary>Returns the route to the next node of the same site, or null if the site has only one node.</summary>
    public ChannelRoute? RouteAfter(ChannelRoute route) => CurrentChannels.Count > 1 ? WithRelayHeader(CurrentChannels.After(route)) : null;

    /// <summary>
    /// Makes later calls go to the next node instead of this route's node. Called when the same request was sent to both nodes, and the
    /// next node answered first.
    /// </summary>
    public void SkipNode(ChannelRoute route) => CurrentChannels.Leave(route);

    /// <summary>
    /// Records that the call has ended without an answer. If the node had time enough, later calls go to another node. The channels of
    /// replication are exempt, because its reviews choose their node.
    /// </summary>
    public void RecordTimeout(ChannelRoute route)
    {
        // A distant site's call can spend most of its time at another node, or on connecting. That is no fault of this node.
        long silentSince = Math.Max(_attemptStartedAt, CurrentChannels.GetReadCounter(route.Address).LastHandshakeReadAt);
        if (CurrentChannels == relay || time.GetElapsedTime(silentSince) < EndpointSelector.MinLagGainToSwitch)
            return;
        SkipNode(route);
        leadership?.DirectRouteCheckRequested.Raise();
    }

    /// <returns>True if there is another route to try.</returns>
    public bool FailOver(ChannelRoute route, RpcException failure)
    {
        bool isResponse = !BrokenCall.NeverSent(failure) && !BrokenCall.Broke(failure);
        if (_isRelayed)
        {
            // Any other error means that the relay has already tried every route to the leader site.
            bool isNodeFault = !isResponse || V1Errors.FromRpcException(failure).Kind == ErrorKind.NodeCutOff;
            if (isNodeFault)
                relay.Leave(route);
            return isNodeFault && ++_failureCount < relay.Count;
        }

        _directChannels.Leave(route);
        _hasResponse |= isResponse;
        if (!isResponse)
            leadership?.DirectRouteCheckRequested.Raise();
        if (++_failureCount < _directChannels.Count)
            return true;
        _failureCount = 0;
        return _isRelayed = (_hadRelayAtStart || leadership?.Upstream.Relay is not null) && !_hasResponse;
    }

    private ChannelRoute WithRelayHeader(ChannelRoute route)
    {
        if (_isRelayed)
            return route with { Invoker = route.Invoker.Intercept(headers => [.. headers, ForwardedCallHeaders.ToHeader(relayOptions)]) };
        return route;
    }
}
