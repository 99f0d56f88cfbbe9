using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>What a link does with packets.</summary>
public enum LinkState
{
    Up,

    /// <summary>Packets are dropped. A connection resumes if the link returns before its keepalive has failed.</summary>
    Stalled,

    /// <summary>Connections are reset and refused.</summary>
    Refusing,
}

/// <summary>A unary call that a node has answered. The reply may still be lost.</summary>
public sealed record AnsweredCall(Machine Client, Machine Server, object Request, object Reply);

/// <summary>The links between sites and between machines, one for each direction, and the ports that listen.</summary>
public sealed class Network(Scheduler scheduler)
{
    private readonly Dictionary<(string From, string To), Link> _links = [];
    private readonly Dictionary<(Machine From, Machine To), Link> _paths = [];

    public event EventHandler<AnsweredCall>? Answered;

    internal Scheduler Scheduler => scheduler;

    internal Dictionary<string, Machine> Machines { get; } = [];

    /// <summary>By port.</summary>
    internal Dictionary<int, Proxy> Proxies { get; } = [];

    internal Dictionary<(string Address, int Port), Listener> Listeners { get; } = [];

    /// <summary>A hash set enumerates in an order that depends only on its insertions and removals.</summary>
    internal HashSet<Connection> Connections { get; } = [];

    internal int LastClientPort { get; set; }

    public void SetDelay(string from, string to, TimeSpan delay) => Between(from, to).Delay = delay;

    public void SetState(string from, string to, LinkState state)
    {
        Between(from, to).State = state;
        Review();
    }

    /// <param name="bitsPerSecond">Null: unlimited.</param>
    public void SetBandwidth(string from, string to, int? bitsPerSecond) => Between(from, to).BitsPerSecond = bitsPerSecond;

    /// <summary>Whether packets get there and back.</summary>
    public bool Connects(string site, string other) =>
        (Between(site, other).State, Between(other, site).State) is (LinkState.Up, LinkState.Up);

    public TimeSpan RoundTrip(string site, string other) => Between(site, other).Delay + Between(other, site).Delay;

    internal Link Between(string from, string to) => _links.TryGetValue((from, to), out Link? link)
        ? link
        : _links[(from, to)] = new Link { Delay = TimeSpan.FromMilliseconds(from == to ? 0.2 : 10) };

    /// <summary>The faults that only these two machines have. Their packets also pass the link between their sites.</summary>
    internal Link Between(Machine from, Machine to) => _paths.TryGetValue((from, to), out Link? path) ? path : _paths[(from, to)] = new();

    internal void OnAnswered(AnsweredCall call) => Answered?.Invoke(this, call);

    /// <summary>Call this after a link or a machine has changed.</summary>
    internal void Review()
    {
        foreach (Connection connection in Connections.ToArray())
            connection.Review();
    }
}

/// <summary>One direction between two sites or machines.</summary>
internal sealed class Link
{
    // Every message counts as 128 bytes. The real sizes depend on signatures and ids, which the seed does not decide.
    private const double MessageBits = 1024;

    private TimeSpan _busyUntil;

    public TimeSpan Delay { get; set; }

    public LinkState State { get; set; }

    /// <summary>Null: unlimited.</summary>
    public int? BitsPerSecond { get; set; }

    /// <summary>Queues a message after those of all connections, and returns the time until its last byte has left.</summary>
    public TimeSpan Enqueue(TimeSpan now)
    {
        _busyUntil = BitsPerSecond is { } rate ? (_busyUntil > now ? _busyUntil : now) + TimeSpan.FromSeconds(MessageBits / rate) : now;
        return _busyUntil - now;
    }
}
