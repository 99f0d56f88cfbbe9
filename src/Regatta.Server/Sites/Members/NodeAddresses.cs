using System.Collections.Immutable;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Sites.Members;

/// <summary>
/// The addresses that this node listens on and advertises, with the ports actually bound. Set before the first call is served. Thread-safe.
/// </summary>
/// <param name="site">Provides the host name by which the site's other nodes, if any, reach this node.</param>
internal sealed class NodeAddresses(ServerOptions options, ISiteLink site)
{
    /// <summary>The port for clients.</summary>
    public ListenAddress Api { get; set; } = options.ApiAddress;

    /// <summary>The URL that is reported to clients.</summary>
    public string Advertised => options.ApiAdvertiseAddress.Length > 0
        ? options.ApiAdvertiseAddress
        : UrlOf(Api)?.GetLeftPart(UriPartial.Authority) ?? Api.ToString();

    /// <summary>The URL at which other sites reach this node. Null if there is no such URL, or if it is not known yet.</summary>
    public Uri? ForSites { get; set; }

    /// <summary>Whether the ports have been bound, so that <see cref="ForSites"/> has its final value.</summary>
    public bool AreBound { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>The ports for etcd's clients, by table.</summary>
    public ImmutableSortedDictionary<string, ListenAddress> Etcd { get; private set; } =
        ImmutableSortedDictionary<string, ListenAddress>.Empty;

    /// <summary>
    /// Returns the URL of one of this node's ports. For a port bound to all interfaces, uses the host name by which the site's other nodes
    /// know this node, or returns null if there is no such name.
    /// </summary>
    public Uri? UrlOf(ListenAddress port)
    {
        UriBuilder url = new(port.ToString());
        if (!HostPort.IsAny(port.Address))
            return url.Uri;
        string own = site.AddressOf(options.RaftNodeId) is { Length: > 0 } known
            ? known
            : options.RaftInitialMembers.GetValueOrDefault(options.RaftNodeId) ?? "";
        if (!HostPort.TrySplit(own, out string? host, out _))
            return null;
        url.Host = host;
        return url.Uri;
    }

    public void BoundEtcd(string table, ListenAddress address) => Etcd = Etcd.SetItem(table, address);

    /// <summary>
    /// Returns the URL at which etcd clients reach a table, made of the advertised host and the table's etcd port. Empty if the table has
    /// no etcd port.
    /// </summary>
    public string EtcdUrlOf(string table)
    {
        if (Etcd.GetValueOrDefault(table) is not { } address)
            return "";
        return Uri.TryCreate(Advertised, UriKind.Absolute, out Uri? url)
            ? new UriBuilder(url) { Port = address.Port }.Uri.GetLeftPart(UriPartial.Authority)
            : address.ToString();
    }
}
