using Regatta.Protocol.Channels;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// This node's gRPC channels to its upstream (the site that it replicates from) and to the leader site. Both have the same addresses unless
/// the upstream is a relay. They share their connections, so that a change of the upstream does not make calls wait for a new one.
/// </summary>
internal sealed class SiteChannels(ChannelSet upstream) : IDisposable
{
    /// <summary>The channels for replicating changes, freshness watermarks and snapshots, and for health reports.</summary>
    public ChannelSet Upstream => upstream;

    /// <summary>The channels for calls that only the leader site can answer.</summary>
    public ChannelSet LeaderSite { get; } = new(upstream);

    public void Dispose()
    {
        upstream.Dispose();
        LeaderSite.Dispose();
    }
}
