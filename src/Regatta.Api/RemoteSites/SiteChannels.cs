using Regatta.Protocol.Channels;

namespace Regatta.Api.RemoteSites;

/// <summary>This node's channels to its upstream and to the leader site. Without a relay both have the same addresses.</summary>
internal sealed class SiteChannels(ChannelSet upstream, ChannelSet leaderSite) : IDisposable
{
    /// <summary>For changes, watermarks, snapshots and reports.</summary>
    public ChannelSet Upstream => upstream;

    /// <summary>For calls that only the leader site can answer.</summary>
    public ChannelSet LeaderSite => leaderSite;

    public void Dispose()
    {
        upstream.Dispose();
        leaderSite.Dispose();
    }
}
