using Regatta.Protocol.Channels;

namespace Regatta.Api.RemoteSites;

/// <summary>An LRU cache of gRPC channels to the nodes that this node has recently gossiped with. Thread-safe.</summary>
internal sealed class GossipChannels(Func<Uri, ChannelSet> open, TimeProvider time) : IDisposable
{
    // The cache capacity, which equals the maximum number of calls in one gossip round.
    private const int Most = 32;

    // How long an unused channel stays open. This exceeds the gossip interval of an idle site, so the channel to the upstream site stays
    // open between rounds.
    private static readonly TimeSpan IdleTime = TimeSpan.FromSeconds(15);

    // Ordered from least to most recently used.
    private readonly OrderedDictionary<Uri, (ChannelSet Channel, long Used)> _open = [];

    public ChannelSet To(Uri node)
    {
        lock (_open)
        {
            ChannelSet channel = _open.Remove(node, out var known) ? known.Channel : open(node);
            while (_open.Count >= Most || (_open.Count > 0 && time.GetElapsedTime(_open.GetAt(0).Value.Used) > IdleTime))
                CloseOldest();
            _open.Add(node, (channel, time.GetTimestamp()));
            return channel;
        }
    }

    public void Dispose()
    {
        lock (_open)
        {
            while (_open.Count > 0)
                CloseOldest();
        }
    }

    private void CloseOldest()
    {
        _open.GetAt(0).Value.Channel.Dispose();
        _open.RemoveAt(0);
    }
}
