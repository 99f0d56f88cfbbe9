using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Limits the number of open watches on a node. So that no connection can take them all, each gets at most 90% of the capacity that other
/// connections are not using. A watch with long keys counts as several watches, because its keys stay in memory. Thread-safe.
/// </summary>
internal sealed class WatchLimit(long most, long heapBytes)
{
    private const int OwnPerFree = 9;

    /// <summary>
    /// A watch's start and end keys count as one extra watch per 16 KiB, because that is how much memory another watch's event queue would
    /// take. A node with little memory counts them sooner.
    /// </summary>
    private readonly int _keyBytesPerWatch = (int)Math.Clamp(heapBytes / 32 / most, 512, 16 << 10);

    private readonly Lock _gate = new();
    private readonly Dictionary<string, long> _byConnection = new(StringComparer.Ordinal);
    private long _open;

    /// <summary>Counts a new watch against the limit. Call <c>Release</c> when the watch ends.</summary>
    /// <param name="connection">The client's address and port.</param>
    /// <exception cref="ServerException">The node or the connection has too many watches.</exception>
    public void Take(string connection, KeyRange keys)
    {
        lock (_gate)
        {
            long own = _byConnection.GetValueOrDefault(connection);
            if (own >= (most - _open) * OwnPerFree)
            {
                throw new ServerException(ErrorKind.ResourceExhausted, _open >= most
                    ? $"{most} watches are open on this node, which is the limit; cancel some, or use another node"
                    : $"this connection has {own} of the node's {most} watches, and the rest is kept for other clients; "
                        + "cancel some, use another node, or raise limits.max-watches");
            }

            (_byConnection[connection], _open) = (own + Weight(keys), _open + Weight(keys));
        }
    }

    public void Release(string connection, KeyRange keys)
    {
        lock (_gate)
        {
            _open -= Weight(keys);
            if ((_byConnection[connection] -= Weight(keys)) == 0)
                _byConnection.Remove(connection);
        }
    }

    private int Weight(KeyRange keys) => 1 + ((keys.Start.Length + keys.End.Length) / _keyBytesPerWatch);
}
