using Grpc.Core;
using Grpc.Core.Interceptors;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Server;
using Regatta.Server.Sites;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// The routes of one call for the leader site: each of that site's nodes, and then the relay if none has answered. The caller decides
/// whether the call may be sent again. Not thread-safe.
/// </summary>
/// <param name="leadership">Null: the call never goes through a relay.</param>
internal sealed class LeaderSiteAttempts(ChannelSet relay, ChannelSet leaderSite, SiteLeadership? leadership, RelayOrder order)
{
    private readonly bool _hadRelay = leadership?.Upstream.Relay is not null;
    private bool _isRelayed = leadership?.Upstream is { Relay: not null, Detours: true };

    // Without a relay one connection serves both purposes, so calls avoid a node whose stream has failed.
    private readonly ChannelSet _direct = relay.Addresses.SequenceEqual(leaderSite.Addresses) ? relay : leaderSite;
    private bool _wasAnswered;
    private int _failures;

    private ChannelSet Nodes => _isRelayed ? relay : _direct;

    /// <summary>Without an address this site has led until now, and does not know yet where the new leader site is.</summary>
    public ChannelRoute Next() => Nodes.Count > 0 ? WithOrder(Nodes.Current) : throw ServerError.NotLeaderSite.ToException();

    /// <summary>The route to the next node of the same site; null: it has no other.</summary>
    public ChannelRoute? After(ChannelRoute route) => Nodes.Count > 1 ? WithOrder(Nodes.After(route)) : null;

    /// <summary>Notes that the next node answers sooner.</summary>
    public void Skip(ChannelRoute route) => Nodes.Leave(route);

    /// <summary>Notes that a node is gone, or does not serve now.</summary>
    /// <returns>Whether there is another route.</returns>
    public bool Leave(ChannelRoute route, RpcException failure)
    {
        bool isAnswer = !BrokenCall.NeverSent(failure) && !BrokenCall.Broke(failure);
        if (_isRelayed)
        {
            // A relay that answers has tried its own routes.
            if (!isAnswer)
                relay.Leave(route);
            return !isAnswer && ++_failures < relay.Count;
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
