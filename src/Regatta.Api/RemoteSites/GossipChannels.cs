using Regatta.Protocol.Channels;

namespace Regatta.Api.RemoteSites;

/// <summary>Keeps the channels to the latest partners in gossip open, and closes all others. Thread-safe.</summary>
internal sealed class GossipChannels(Func<Uri, ChannelSet> open, TimeProvider time) : IDisposable
{
    // As many as the largest round of gossip has calls.
    private const int Most = 32;

    // Longer than the time between two quiet rounds, so the channel to the upstream stays open.
    private static readonly TimeSpan IdleTime = TimeSpan.FromSeconds(15);

    // The least recently used first.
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
