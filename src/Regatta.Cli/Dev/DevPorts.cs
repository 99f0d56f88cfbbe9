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
    public const int Default = 8443;

    private const int Replication = 1;
    private const int Peers = 2;
    private const int Rest = 3;
    private const int Etcd = 4;
    private const int PortsPerNode = 5;
    private const int NodeStride = 10;
    private const int SiteStride = 100;

    /// <summary>The port that etcd clients use by default.</summary>
    private const int EtcdDefault = 2379;

    // Search for free ports below the range that the system uses for outgoing connections (32768 and up on Linux).
    private const int FirstProbed = 21_000;
    private const int LastProbed = 32_000;

    private readonly int _base;
    private readonly int _free;
    private readonly int _etcd;
    private readonly DevTopology _size;

    private DevPorts(int basePort, int free, DevTopology size)
    {
        (_base, _free, _size) = (basePort, free, size);
        _etcd = basePort + Etcd;
        // Use etcd's default ports only if they are free, because a real etcd may be running on this machine.
        if (basePort == Default && size.All.All(place => IsFree(EtcdDefault + Stride(place.Site, place.Node))))
            _etcd = EtcdDefault;
    }

    /// <exception cref="CommandException">The base port is negative, or so high that a node's port would exceed 65535.</exception>
    public static DevPorts From(int basePort, DevTopology size, string directory)
    {
        int largest = 65535 - Etcd - (SiteStride * (size.Sites - 1)) - (size.Sites > 1 ? 0 : NodeStride * (size.Nodes - 1));
        if (basePort < 0 || basePort > largest)
            throw CommandException.Usage($"--base-port must be from 0 to {largest}, not {basePort}");
        int known = size.Sites > 1 ? PortsPerNode * size.All.Count() : size.HasPeers ? size.Nodes : 0;
        return new DevPorts(basePort, basePort > 0 || known == 0 ? 0 : FreeBlock(known, directory), size);
    }

    /// <summary>Returns the URL at which a node serves clients.</summary>
    /// <param name="site">The index of the site, starting at 0.</param>
    /// <param name="node">The ID of the node, starting at 1.</param>
    public string ClientUrl(int site, int node) => Url(Port(site, node, 0));

    public string ReplicationUrl(int site, int node) => Url(Port(site, node, Replication));

    public string RestUrl(int site, int node) => Url(Port(site, node, Rest));

    /// <summary>The node's port for the etcd API, or 0 to let the operating system choose one.</summary>
    public int EtcdPort(int site, int node) => _base == 0 ? Port(site, node, Etcd) : _etcd + Stride(site, node);

    public string PeerAddress(int site, int node) => $"{IPAddress.Loopback}:{Port(site, node, Peers)}";

    private static string Url(int port) => $"http://{IPAddress.Loopback}:{port}";

    private int Port(int site, int node, int service)
    {
        if (_base > 0)
            return _base + Stride(site, node) + service;
        if (_size.Sites > 1)
            return _free + (PortsPerNode * _size.All.TakeWhile(place => place != (site, node)).Count()) + service;
        return service == Peers && _size.HasPeers ? _free + node - 1 : 0;
    }

    private static int Stride(int site, int node) => (SiteStride * site) + (NodeStride * (node - 1));

    /// <summary>
    /// Finds a block of consecutive free ports and returns its first port. The ports are not reserved, so a node fails to listen if another
    /// process takes one first.
    /// </summary>
    /// <remarks>
    /// The search starts at a hash of the data directory's path. Concurrent runs therefore search different ranges, and a restart usually
    /// gets the same ports.
    /// </remarks>
    private static int FreeBlock(int count, string directory)
    {
        int blocks = (LastProbed - FirstProbed) / count;
        int start = BitConverter.ToUInt16(SHA256.HashData(Encoding.UTF8.GetBytes(directory))) % blocks;
        for (int i = 0; i < blocks; i++)
        {
            int first = FirstProbed + ((start + i) % blocks * count);
            if (Enumerable.Range(first, count).All(IsFree))
                return first;
        }
        throw new CommandException(
            ExitCode.Failed, $"cannot find {count} consecutive free ports between {FirstProbed} and {LastProbed}",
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
