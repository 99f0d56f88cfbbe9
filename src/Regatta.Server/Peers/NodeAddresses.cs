using System.Collections.Immutable;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Peers;

/// <summary>
/// The addresses that this node listens on and advertises, with the ports actually bound. Set before the first call is served. Thread-safe.
/// </summary>
/// <param name="link">Provides the host name by which the site's other nodes, if any, reach this node.</param>
internal sealed class NodeAddresses(ServerOptions options, ISitePeerRpc link)
{
    public ListenAddress ApiAddress { get; set; } = options.ApiAddress;

    /// <summary>Whether the nodes of this site use TLS with each other.</summary>
    public bool PeersUseTls { get; set; }

    public string AdvertisedUrl
    {
        get
        {
            if (options.ApiAdvertiseAddress.Length > 0)
                return options.ApiAdvertiseAddress;
            return UrlOf(ApiAddress)?.GetLeftPart(UriPartial.Authority) ?? ApiAddress.ToString();
        }
    }

    /// <summary>The URL at which other sites reach this node. Null if there is no such URL, or if it is not known yet.</summary>
    public Uri? ReplicationUrl { get; set; }

    /// <summary>Whether the ports have been bound, so that <see cref="ReplicationUrl"/> has its final value.</summary>
    public bool ArePortsBound { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>The ports for etcd's clients, by table.</summary>
    public ImmutableSortedDictionary<string, ListenAddress> EtcdPorts { get; private set; } =
        ImmutableSortedDictionary<string, ListenAddress>.Empty;

    /// <summary>
    /// Returns the URL of one of this node's ports. For a port bound to all interfaces, uses the host name by which the site's other nodes
    /// know this node, or returns null if there is no such name.
    /// </summary>
    public Uri? UrlOf(ListenAddress port)
    {
        UriBuilder url = new(port.ToString());
        if (!HostPort.IsWildcard(port.Address))
            return url.Uri;
        string raftAddress = link.GetAddress(options.RaftNodeId) is { Length: > 0 } linkAddress
            ? linkAddress
            : options.RaftInitialMembers.GetValueOrDefault(options.RaftNodeId) ?? "";
        if (!HostPort.TrySplit(raftAddress, out string? host, out _))
            return null;
        url.Host = host;
        return url.Uri;
    }

    public void SetEtcdPort(string table, ListenAddress address) => EtcdPorts = EtcdPorts.SetItem(table, address);

    /// <summary>
    /// Returns the URL at which etcd clients reach a table, made of the advertised host and the table's etcd port. Empty if the table has
    /// no etcd port.
    /// </summary>
    public string EtcdUrlOf(string table)
    {
        if (EtcdPorts.GetValueOrDefault(table) is not { } address)
            return "";
        if (Uri.TryCreate(AdvertisedUrl, UriKind.Absolute, out Uri? url))
            return new UriBuilder(url) { Port = address.Port }.Uri.GetLeftPart(UriPartial.Authority);
        return address.ToString();
    }
}
