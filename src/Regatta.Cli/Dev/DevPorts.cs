using System.Net;
using Regatta.Cli.Running;

namespace Regatta.Cli.Dev;

/// <summary>Assigns the ports of the nodes that <c>regatta dev</c> runs, all on 127.0.0.1.</summary>
/// <remarks>
/// With base port P, the client port of node n at site s is <c>P + 100 * s + 10 * (n - 1)</c>. The next four ports are for replication,
/// peers, REST and the etcd API. With the default base port, the etcd ports start at 2379 instead, if those ports are free. Without a base
/// port, the nodes share a <see cref="PortReservation"/>. Either way, a node keeps its ports when it restarts.
/// </remarks>
internal sealed class DevPorts : IDisposable
{
    public const int DefaultBasePort = 8443;

    private const int ReplicationOffset = 1;
    private const int PeerOffset = 2;
    private const int RestOffset = 3;
    private const int EtcdOffset = 4;
    private const int PortsPerNode = 5;
    private const int NodeStride = 10;
    private const int SiteStride = 100;

    private const int DefaultEtcdPort = 2379;

    private readonly int _basePort;
    private readonly int _etcdBasePort;
    private readonly PortReservation? _reservation;
    private readonly DevTopology _topology;

    private DevPorts(int basePort, PortReservation? reservation, DevTopology topology)
    {
        (_basePort, _reservation, _topology) = (basePort, reservation, topology);
        _etcdBasePort = basePort + EtcdOffset;
        // Use etcd's default ports only if they are free, because a real etcd may be running on this machine.
        IEnumerable<int> defaultEtcdPorts = topology.AllNodes.Select(static id => DefaultEtcdPort + GetNodeOffset(id.Site, id.Node));
        if (basePort == DefaultBasePort && defaultEtcdPorts.All(PortReservation.IsFree))
            _etcdBasePort = DefaultEtcdPort;
    }

    /// <param name="basePort">The client port of the first node, or 0 to reserve free ports.</param>
    /// <exception cref="CommandException">The base port is negative, or so high that a node's port would exceed 65535.</exception>
    public static DevPorts Allocate(int basePort, DevTopology topology, string directory)
    {
        int maxBasePort = 65535 - EtcdOffset - (SiteStride * (topology.SiteCount - 1))
            - (topology.SiteCount > 1 ? 0 : NodeStride * (topology.FirstSiteNodeCount - 1));
        if (basePort < 0 || basePort > maxBasePort)
            throw CommandException.UsageError($"--base-port must be from 0 to {maxBasePort}, not {basePort}");
        PortReservation? reservation = basePort == 0 ? PortReservation.Acquire(PortsPerNode * topology.AllNodes.Count(), directory) : null;
        return new DevPorts(basePort, reservation, topology);
    }

    /// <param name="site">The index of the site, starting at 0.</param>
    /// <param name="node">The ID of the node, starting at 1.</param>
    public string ClientUrl(int site, int node) => Url(GetPort(site, node, 0));

    public string ReplicationUrl(int site, int node) => Url(GetPort(site, node, ReplicationOffset));

    public string RestUrl(int site, int node) => Url(GetPort(site, node, RestOffset));

    public int EtcdPort(int site, int node) => _basePort == 0 ? GetPort(site, node, EtcdOffset) : _etcdBasePort + GetNodeOffset(site, node);

    public string PeerAddress(int site, int node) => $"{IPAddress.Loopback}:{GetPort(site, node, PeerOffset)}";

    public void Dispose() => _reservation?.Dispose();

    private static string Url(int port) => $"http://{IPAddress.Loopback}:{port}";

    private int GetPort(int site, int node, int service)
    {
        if (_reservation is null)
            return _basePort + GetNodeOffset(site, node) + service;
        int earlierNodes = _topology.AllNodes.TakeWhile(id => id != (site, node)).Count();
        return _reservation.FirstPort + (PortsPerNode * earlierNodes) + service;
    }

    private static int GetNodeOffset(int site, int node) => (SiteStride * site) + (NodeStride * (node - 1));
}
