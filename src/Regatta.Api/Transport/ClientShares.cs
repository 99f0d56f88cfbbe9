namespace Regatta.Api.Transport;

/// <summary>Groups the admitted connections by client, to find a client that is far above its fair share. Not thread-safe.</summary>
internal sealed class ClientShares(int maxConnections)
{
    // No client is far above its share by only this many connections.
    private const int ToleratedExcess = 4;

    private readonly Dictionary<string, LinkedList<ClientConnection>> _connectionsByClient = new(StringComparer.Ordinal);

    private readonly SortedSet<(int Count, string Client)> _clientsByCount = new(Comparer<(int Count, string Client)>.Create(
        static (a, b) => a.Count == b.Count ? string.CompareOrdinal(a.Client, b.Client) : a.Count.CompareTo(b.Count)));

    public void Add(ConnectionSlot slot)
    {
        if (!_connectionsByClient.TryGetValue(slot.Client, out LinkedList<ClientConnection>? connections))
            _connectionsByClient[slot.Client] = connections = [];
        _clientsByCount.Remove((connections.Count, slot.Client));
        connections.AddLast(slot.ClientNode);
        _clientsByCount.Add((connections.Count, slot.Client));
    }

    public void Remove(ConnectionSlot slot)
    {
        LinkedList<ClientConnection> connections = _connectionsByClient[slot.Client];
        _clientsByCount.Remove((connections.Count, slot.Client));
        connections.Remove(slot.ClientNode);
        if (connections.Count > 0)
            _clientsByCount.Add((connections.Count, slot.Client));
        else
            _connectionsByClient.Remove(slot.Client);
    }

    public (string Client, int Count)[] GetLargest(int count) =>
        [.. _clientsByCount.Reverse().Take(count).Select(static entry => (entry.Client, entry.Count))];

    /// <summary>
    /// Returns the newest connection of the largest client, if that has over one and a half shares and the newcomer stays within one share.
    /// A client that loses a connection still has more than a share, so it cannot displace another in turn.
    /// </summary>
    public ClientConnection? FindExcess(string newcomer)
    {
        int ownCount = _connectionsByClient.GetValueOrDefault(newcomer)?.Count ?? 0;
        int clientCount = _connectionsByClient.Count + (ownCount == 0 ? 1 : 0);
        int share = Math.Max(1, maxConnections / clientCount);
        (int largestCount, string largest) = _clientsByCount.Max;
        bool isFarAbove = largestCount > Math.Max(share * 3 / 2, share + ToleratedExcess);
        return isFarAbove && ownCount < share ? _connectionsByClient[largest].Last!.Value : null;
    }
}
