namespace Regatta.Testing.Simulation.Networking;

/// <summary>A port on loopback that leads to another one, by a link of its own.</summary>
public sealed class Proxy
{
    private static readonly TimeSpan OwnDelay = TimeSpan.FromMilliseconds(0.4);

    // No keepalive waits longer.
    private static readonly TimeSpan Stall = TimeSpan.FromMinutes(1);

    private readonly Network _network;

    public Proxy(Network network, int port) => (_network = network).Proxies.Add(port, this);

    /// <summary>For new connections; null: they are refused.</summary>
    public int? Target { get; set; }

    internal Link Link { get; } = new() { Delay = OwnDelay };

    public void Delay(TimeSpan oneWay)
    {
        (Link.State, Link.Delay) = oneWay < Stall ? (LinkState.Up, OwnDelay + oneWay) : (LinkState.Stalled, OwnDelay);
        _network.Review();
    }

    /// <summary>Resets all connections. What is under way is lost.</summary>
    public void Break()
    {
        foreach (Connection connection in _network.Connections.Where(connection => connection.Proxy == this).ToArray())
        {
            connection.Reset();
            connection.Server?.Abort();
        }
    }
}
