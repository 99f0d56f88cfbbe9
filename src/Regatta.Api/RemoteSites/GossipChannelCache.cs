using Regatta.Protocol.Channels;

namespace Regatta.Api.RemoteSites;

/// <summary>An LRU cache of gRPC channels to the nodes that this node has recently gossiped with. Thread-safe.</summary>
internal sealed class GossipChannelCache(Func<Uri, ChannelSet> openChannel, TimeProvider time) : IDisposable
{
    // The cache capacity, which equals the maximum number of calls in one gossip round.
    private const int MaxChannels = 32;

    // How long an unused channel stays open. This exceeds the gossip interval of an idle site, so the channel to the upstream site stays
    // open between rounds.
    private static readonly TimeSpan IdleTimeout = TimeSpan.FromSeconds(15);

    // Limits the cost of handshakes while a node at a shared address is down.
    private static readonly TimeSpan MinLifetime = TimeSpan.FromSeconds(1);

    // Ordered from least to most recently used.
    private readonly OrderedDictionary<(Uri Address, ulong Target), (ChannelSet Channel, long OpenedAt, long LastUsedAt)> _channels = [];

    /// <param name="target">One of several nodes that share the address, or 0. Each has a channel of its own.</param>
    public ChannelSet GetOrOpen(Uri node, ulong target = 0)
    {
        lock (_channels)
        {
            long now = time.GetTimestamp();
            (ChannelSet channel, long openedAt, _) = _channels.Remove((node, target), out var entry)
                ? entry
                : (openChannel(node), now, now);
            while (_channels.Count >= MaxChannels
                || (_channels.Count > 0 && time.GetElapsedTime(_channels.GetAt(0).Value.LastUsedAt) > IdleTimeout))
                CloseLeastRecentlyUsed();
            _channels.Add((node, target), (channel, openedAt, now));
            return channel;
        }
    }

    /// <summary>Closes a channel unless it is new, so that the load balancer chooses a node again.</summary>
    public void CloseUnlessRecentlyOpened(Uri node, ulong target)
    {
        lock (_channels)
        {
            if (!_channels.TryGetValue((node, target), out var entry) || time.GetElapsedTime(entry.OpenedAt) < MinLifetime)
                return;
            _channels.Remove((node, target));
            entry.Channel.Dispose();
        }
    }

    public void Dispose()
    {
        lock (_channels)
        {
            while (_channels.Count > 0)
                CloseLeastRecentlyUsed();
        }
    }

    private void CloseLeastRecentlyUsed()
    {
        _channels.GetAt(0).Value.Channel.Dispose();
        _channels.RemoveAt(0);
    }
}
