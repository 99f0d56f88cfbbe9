using System.Collections.Immutable;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>Serializes a batch that several watches receive only once per wire protocol. Thread-safe.</summary>
internal sealed class EncodedEventCache
{
    private readonly Lock _gate = new();
    private readonly List<(Delegate Encode, byte[] Bytes)> _cache = [];

    /// <param name="events">The events to encode. They must be the events that this cache belongs to.</param>
    /// <param name="encode">The protocol's encoder, which is also the cache key. Its result must depend only on the events.</param>
    public ReadOnlyMemory<byte> GetOrAdd(ImmutableArray<WatchEvent> events, Func<ImmutableArray<WatchEvent>, byte[]> encode)
    {
        lock (_gate)
        {
            foreach ((Delegate encoder, byte[] bytes) in _cache)
            {
                if (encoder.Equals(encode))
                    return bytes;
            }

            _cache.Add((encode, encode(events)));
            return _cache[^1].Bytes;
        }
    }
}
