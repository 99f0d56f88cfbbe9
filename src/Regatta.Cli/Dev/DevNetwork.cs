using System.Collections.Immutable;
using System.Net;
using Regatta.Node.Options;

namespace Regatta.Cli.Dev;

/// <summary>
/// The simulated network between the sites of <c>regatta dev</c>. Each node reaches each node of another site through a dedicated TCP
/// proxy, so the two sites of every connection are always known. See docs/design/decisions/0049-faults-in-regatta-dev.md.
/// </summary>
internal sealed class DevNetwork(IEnumerable<string> sites, TimeProvider clock) : IAsyncDisposable
{
    private readonly Dictionary<string, Uplink> _uplinks = sites.ToDictionary(static site => site, static _ => new Uplink());
    private readonly List<(LoopbackListener Listener, Task Serving)> _relays = [];
    private readonly CancellationTokenSource _closing = new();

    public Uplink UplinkOf(string site) => _uplinks[site];

    /// <summary>
    /// Starts the TCP proxies between nodes of different sites, and returns node options that route replication through them.
    /// </summary>
    public NodeOptions[] Connect(NodeOptions[] nodes) =>
    [
        .. nodes.Select(node => node with
        {
            ReplicationConnectTo = nodes.Where(to => to.ClusterName != node.ClusterName)
                .ToImmutableDictionary(static to => Loopback(to.ReplicationAddress!.Port), to => Loopback(StartRelay(node, to))),
        }),
    ];

    public async ValueTask DisposeAsync()
    {
        await _closing.CancelAsync();
        foreach ((LoopbackListener listener, Task serving) in _relays)
        {
            await serving;
            listener.Dispose();
        }
        foreach (Uplink uplink in _uplinks.Values)
            uplink.Dispose();
        _closing.Dispose();
    }

    private static DnsEndPoint Loopback(int port) => new(IPAddress.Loopback.ToString(), port);

    private int StartRelay(NodeOptions source, NodeOptions target)
    {
        SiteRelay relay = new(UplinkOf(source.ClusterName), UplinkOf(target.ClusterName), target.ReplicationAddress!.Port, clock);
        LoopbackListener listener = new();
        _relays.Add((listener, listener.ServeAsync(relay.CarryAsync, _closing.Token)));
        return listener.Port;
    }
}
