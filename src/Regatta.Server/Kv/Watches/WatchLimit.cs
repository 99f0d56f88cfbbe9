using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Limits the number of open watches on a node. So that no connection can take them all, each gets at most 90% of the capacity that other
/// connections are not using. A watch with long keys counts as several watches, because its keys stay in memory. Thread-safe.
/// </summary>
internal sealed class WatchLimit(long maxWatches, long heapBytes)
{
    private const int MaxConnectionWatchesPerFreeSlot = 9;

    /// <summary>
    /// A watch's start and end keys count as one extra watch per 16 KiB, because that is how much memory another watch's event queue would
    /// take. A node with little memory counts them sooner.
    /// </summary>
    private readonly int _keyBytesPerExtraWatch = (int)Math.Clamp(heapBytes / 32 / maxWatches, 512, 16 << 10);

    private readonly Lock _gate = new();
    private readonly Dictionary<string, long> _countByConnection = new(StringComparer.Ordinal);
    private readonly Dictionary<string, int> _watchCountByClient = new(StringComparer.Ordinal);
    private long _openCount;
    private int _watchCount;

    /// <summary>The number of open watches, whatever the length of their keys.</summary>
    public int WatchCount => Volatile.Read(ref _watchCount);

    /// <summary>Whether so many watches are open that a connection can be refused another.</summary>
    public bool IsReached
    {
        get
        {
            lock (_gate)
                return _openCount >= (maxWatches - _openCount) * MaxConnectionWatchesPerFreeSlot;
        }
    }

    /// <summary>Returns the clients with the most open watches.</summary>
    public IEnumerable<(string Client, int Count)> GetLargestClients(int count)
    {
        KeyValuePair<string, int>[] clients;
        lock (_gate)
            clients = [.. _watchCountByClient];
        return clients.OrderByDescending(static entry => entry.Value).Take(count).Select(static entry => (entry.Key, entry.Value));
    }

    /// <summary>Call <c>Release</c> when the watch ends.</summary>
    /// <param name="connection">The client's address and port.</param>
    /// <param name="client">The client's authenticated name, or else its IP address.</param>
    /// <exception cref="ServerException">The node or the connection has too many watches.</exception>
    public void Acquire(string connection, string client, KeyRange keys)
    {
        lock (_gate)
        {
            long heldCount = _countByConnection.GetValueOrDefault(connection);
            if (heldCount >= (maxWatches - _openCount) * MaxConnectionWatchesPerFreeSlot)
            {
                if (_openCount >= maxWatches)
                    throw new ServerException(ErrorKind.ResourceExhausted,
                        $"{maxWatches} watches are open on this node, which is the limit; cancel some, or use another node");
                throw new ServerException(ErrorKind.ResourceExhausted,
                    $"this connection has {heldCount} of the node's {maxWatches} watches, and the rest is kept for other clients; "
                    + "cancel some, use another node, or raise limits.max-watches");
            }

            (_countByConnection[connection], _openCount) = (heldCount + Weight(keys), _openCount + Weight(keys));
            _watchCount++;
            _watchCountByClient[client] = _watchCountByClient.GetValueOrDefault(client) + 1;
        }
    }

    public void Release(string connection, string client, KeyRange keys)
    {
        lock (_gate)
        {
            _openCount -= Weight(keys);
            _watchCount--;
            if ((_countByConnection[connection] -= Weight(keys)) == 0)
                _countByConnection.Remove(connection);
            if (--_watchCountByClient[client] == 0)
                _watchCountByClient.Remove(client);
        }
    }

    private int Weight(KeyRange keys) => 1 + ((keys.Start.Length + keys.End.Length) / _keyBytesPerExtraWatch);
}
