using System.Collections.Immutable;
using System.Net;
using Regatta.Node.Options;

namespace Regatta.Cli.Dev;

/// <summary>
/// The simulated network between the sites of <c>regatta dev</c>. Each node reaches each node of another site through a dedicated TCP
/// proxy, so the two sites of every connection are always known. See chaos/README.md#faults-in-regatta-dev.
/// </summary>
internal sealed class SimulatedDevNetwork(IEnumerable<string> sites, TimeProvider clock) : IAsyncDisposable
{
    private readonly Dictionary<string, SimulatedSiteLink> _linksBySite =
        sites.ToDictionary(static site => site, static _ => new SimulatedSiteLink());
    private readonly List<(LoopbackListener Listener, Task Serving)> _proxies = [];
    private readonly CancellationTokenSource _stopping = new();

    public SimulatedSiteLink GetUplink(string site) => _linksBySite[site];

    /// <summary>
    /// Starts the TCP proxies between nodes of different sites, and returns node options that route replication through them.
    /// </summary>
    public NodeOptions[] StartProxies(NodeOptions[] nodes) =>
    [
        .. nodes.Select(node => node with
        {
            ReplicationConnectTo = nodes.Where(to => to.ClusterName != node.ClusterName)
                .ToImmutableDictionary(static to => Loopback(to.ReplicationAddress!.Port), to => Loopback(StartProxy(node, to))),
        }),
    ];

    public async ValueTask DisposeAsync()
    {
        await _stopping.CancelAsync();
        foreach ((LoopbackListener listener, Task serveTask) in _proxies)
        {
            await serveTask;
            listener.Dispose();
        }
        foreach (SimulatedSiteLink uplink in _linksBySite.Values)
            uplink.Dispose();
        _stopping.Dispose();
    }

    private static DnsEndPoint Loopback(int port) => new(IPAddress.Loopback.ToString(), port);

    private int StartProxy(NodeOptions source, NodeOptions target)
    {
        FaultInjectingProxy proxy =
            new(GetUplink(source.ClusterName), GetUplink(target.ClusterName), target.ReplicationAddress!.Port, clock);
        LoopbackListener listener = new();
        _proxies.Add((listener, listener.ServeAsync(proxy.ForwardAsync, _stopping.Token)));
        return listener.Port;
    }
}
