using System.Net;

namespace Regatta.Server.Options;

/// <summary>A node of the site: its id and the address at which the other nodes reach it.</summary>
/// <param name="Address">The address as HOST:PORT. An IPv6 address must be in brackets.</param>
public sealed record SiteMember(long NodeId, string Address)
{
    internal string? ValidateAddress()
    {
        if (!HostPort.TrySplit(Address, out string? host, out int port) || port == 0)
            return $"node {NodeId} has the address {Address}; it must have a port from 1 to 65535, so that the other nodes can connect";
        if (!IPAddress.TryParse(host, out IPAddress? ip) || !HostPort.IsWildcard(ip))
            return null;
        return $"node {NodeId} has the address {Address}, which means all interfaces; use an address that the other nodes can connect to";
    }
}
