using System.Net;
using System.Net.Sockets;
using System.Security.Cryptography;
using System.Text;
using Regatta.Cli.Running;

namespace Regatta.Cli.Dev;

/// <summary>Assigns the ports of the nodes that <c>regatta dev</c> runs, all on 127.0.0.1.</summary>
/// <remarks>
/// With base port P, the client port of node n at site s is <c>P + 100 * s + 10 * (n - 1)</c>. The next four ports are for replication,
/// peers, REST and the etcd API. With the default base port, the etcd ports start at 2379 instead, if those ports are free. Without a base
/// port, a single site lets the operating system choose all but its peer ports. Multiple sites must know each other's addresses before they
/// start, so they get a block of free ports.
/// </remarks>
internal sealed class DevPorts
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

    // Search for free ports below the range that the system uses for outgoing connections (32768 and up on Linux).
    private const int FreePortSearchStart = 21_000;
    private const int FreePortSearchEnd = 32_000;

    private readonly int _basePort;
    private readonly int _extraPortsStart;
    private readonly int _etcdBasePort;
    private readonly DevTopology _topology;

    private DevPorts(int basePort, int firstFreePort, DevTopology topology)
    {
        (_basePort, _extraPortsStart, _topology) = (basePort, firstFreePort, topology);
        _etcdBasePort = basePort + EtcdOffset;
        // Use etcd's default ports only if they are free, because a real etcd may be running on this machine.
        if (basePort == DefaultBasePort && topology.AllNodes.All(id => IsFree(DefaultEtcdPort + GetNodeOffset(id.Site, id.Node))))
            _etcdBasePort = DefaultEtcdPort;
    }

    /// <exception cref="CommandException">The base port is negative, or so high that a node's port would exceed 65535.</exception>
    public static DevPorts Allocate(int basePort, DevTopology topology, string directory)
    {
        int maxBasePort = 65535 - EtcdOffset - (SiteStride * (topology.SiteCount - 1))
            - (topology.SiteCount > 1 ? 0 : NodeStride * (topology.FirstSiteNodeCount - 1));
        if (basePort < 0 || basePort > maxBasePort)
            throw CommandException.UsageError($"--base-port must be from 0 to {maxBasePort}, not {basePort}");
        int portCount = topology.SiteCount > 1 ? PortsPerNode * topology.AllNodes.Count()
            : topology.IsFirstSiteMultiNode ? topology.FirstSiteNodeCount : 0;
        return new DevPorts(basePort, basePort > 0 || portCount == 0 ? 0 : FindFreePortBlock(portCount, directory), topology);
    }

    /// <param name="site">The index of the site, starting at 0.</param>
    /// <param name="node">The ID of the node, starting at 1.</param>
    public string ClientUrl(int site, int node) => Url(GetPort(site, node, 0));

    public string ReplicationUrl(int site, int node) => Url(GetPort(site, node, ReplicationOffset));

    public string RestUrl(int site, int node) => Url(GetPort(site, node, RestOffset));

    /// <summary>The node's port for the etcd API, or 0 to let the operating system choose one.</summary>
    public int EtcdPort(int site, int node) => _basePort == 0 ? GetPort(site, node, EtcdOffset) : _etcdBasePort + GetNodeOffset(site, node);

    public string PeerAddress(int site, int node) => $"{IPAddress.Loopback}:{GetPort(site, node, PeerOffset)}";

    private static string Url(int port) => $"http://{IPAddress.Loopback}:{port}";

    private int GetPort(int site, int node, int service)
    {
        if (_basePort > 0)
            return _basePort + GetNodeOffset(site, node) + service;
        if (_topology.SiteCount > 1)
            return _extraPortsStart + (PortsPerNode * _topology.AllNodes.TakeWhile(id => id != (site, node)).Count()) + service;
        return service == PeerOffset && _topology.IsFirstSiteMultiNode ? _extraPortsStart + node - 1 : 0;
    }

    private static int GetNodeOffset(int site, int node) => (SiteStride * site) + (NodeStride * (node - 1));

    /// <summary>
    /// Finds a block of consecutive free ports and returns its first port. The ports are not reserved, so a node fails to listen if another
    /// process takes one first.
    /// </summary>
    /// <remarks>
    /// The search starts at a hash of the data directory's path. Concurrent runs therefore search different ranges, and a restart usually
    /// gets the same ports.
    /// </remarks>
    private static int FindFreePortBlock(int count, string directory)
    {
        int blocks = (FreePortSearchEnd - FreePortSearchStart) / count;
        int start = BitConverter.ToUInt16(SHA256.HashData(Encoding.UTF8.GetBytes(directory))) % blocks;
        for (int i = 0; i < blocks; i++)
        {
            int first = FreePortSearchStart + ((start + i) % blocks * count);
            if (Enumerable.Range(first, count).All(IsFree))
                return first;
        }
        throw new CommandException(
            ExitCode.Failed, $"cannot find {count} consecutive free ports between {FreePortSearchStart} and {FreePortSearchEnd}",
            "choose the ports with --base-port");
    }

    private static bool IsFree(int port)
    {
        using TcpListener listener = new(IPAddress.Loopback, port);
        try
        {
            listener.Start();
            return true;
        }
        catch (SocketException)
        {
            return false;
        }
    }
}
