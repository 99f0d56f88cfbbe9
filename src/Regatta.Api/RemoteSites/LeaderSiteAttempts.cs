using Grpc.Core;
using Grpc.Core.Interceptors;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Server;
using Regatta.Server.Sites;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Chooses where to send each attempt of a call to the leader site. Tries each of the leader site's nodes, and falls back to the relay site
/// if none answers. The caller decides whether a retry is safe. Not thread-safe.
/// </summary>
/// <param name="leadership">If null, the call never goes through a relay.</param>
internal sealed class LeaderSiteAttempts(
    ChannelSet relay, ChannelSet leaderSite, SiteLeadership? leadership, RelayOrder order, TimeProvider time)
{
    private readonly long _began = time.GetTimestamp();
    private readonly bool _hadRelay = leadership?.Upstream.Relay is not null;
    private bool _isRelayed = leadership?.Upstream is { Relay: not null, Detours: true };

    // If this site replicates directly from the leader site, share the replication channels. When replication fails over to another node,
    // these calls then move with it.
    private readonly ChannelSet _direct = relay.Addresses.SequenceEqual(leaderSite.Addresses) ? relay : leaderSite;
    private bool _wasAnswered;
    private int _failures;

    private ChannelSet Nodes => _isRelayed ? relay : _direct;

    /// <summary>
    /// Returns the route for the next attempt. Throws if there is no address, which happens when this site has just stopped being the
    /// leader site and does not yet know its successor's address.
    /// </summary>
    public ChannelRoute Next() => Nodes.Count > 0 ? WithOrder(Nodes.Current) : throw ServerError.NotLeaderSite.ToException();

    /// <summary>Returns the route to the next node of the same site, or null if the site has only one node.</summary>
    public ChannelRoute? After(ChannelRoute route) => Nodes.Count > 1 ? WithOrder(Nodes.After(route)) : null;

    /// <summary>
    /// Makes later calls go to the next node instead of this route's node. Called when the same request was sent to both nodes, and the
    /// next node answered first.
    /// </summary>
    public void Skip(ChannelRoute route) => Nodes.Leave(route);

    /// <summary>
    /// Records that the call has ended without an answer. If it had time enough, later calls go to another node. The channels of
    /// replication are exempt, because its reviews choose their node.
    /// </summary>
    public void RecordSilence(ChannelRoute route)
    {
        if (Nodes == relay || time.GetElapsedTime(_began) < EndpointChoice.Margin)
            return;
        Skip(route);
        leadership?.ReachDoubted.Raise();
    }

    /// <summary>Records that the route's node is unreachable or not serving, and moves on to the next route.</summary>
    /// <returns>True if there is another route to try.</returns>
    public bool Leave(ChannelRoute route, RpcException failure)
    {
        bool isAnswer = !BrokenCall.NeverSent(failure) && !BrokenCall.Broke(failure);
        if (_isRelayed)
        {
            // Any other error means that the relay has already tried every route to the leader site.
            bool isFaultOfNode = !isAnswer || V1Errors.Read(failure).Kind == ErrorKind.NodeCutOff;
            if (isFaultOfNode)
                relay.Leave(route);
            return isFaultOfNode && ++_failures < relay.Count;
        }

        _direct.Leave(route);
        _wasAnswered |= isAnswer;
        if (!isAnswer)
            leadership?.ReachDoubted.Raise();
        if (++_failures < _direct.Count)
            return true;
        _failures = 0;
        return _isRelayed = (_hadRelay || leadership?.Upstream.Relay is not null) && !_wasAnswered;
    }

    private ChannelRoute WithOrder(ChannelRoute route) =>
        _isRelayed ? route with { Invoker = route.Invoker.Intercept(headers => [.. headers, SiteMetadata.Entry(order)]) } : route;
}
