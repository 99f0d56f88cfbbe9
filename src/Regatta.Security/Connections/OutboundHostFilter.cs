using System.Net;

namespace Regatta.Security.Connections;

/// <summary>Decides where a user's URL may lead. Link-local addresses, where clouds hand out credentials, must be listed. Pure.</summary>
/// <param name="option">The name of the option with the entries, for error messages.</param>
/// <param name="entries">
/// Host names, <c>*.DOMAIN</c>, IP addresses, CIDR ranges, and <c>*</c> for every host. Empty allows only public addresses.
/// </param>
internal sealed class OutboundHostFilter(string option, IReadOnlyList<string> entries)
{
    private const string EveryHost = "*";

    private static readonly IPNetwork LinkLocalV4 = IPNetwork.Parse("169.254.0.0/16");

    public static bool IsValid(string entry) => entry == EveryHost || ParseNetwork(entry) is not null
        || Uri.CheckHostName(entry is ['*', '.', .. var domain] ? domain : entry) == UriHostNameType.Dns;

    /// <summary>Returns a filter that also allows internal addresses if there is no list.</summary>
    public OutboundHostFilter WithOpenDefault() => entries.Count == 0 ? new(option, [EveryHost]) : this;

    /// <summary>Whether a proxy may be asked for the host. It resolves names itself, so their addresses cannot be checked.</summary>
    public bool AllowsThroughProxy(string host)
    {
        if (IPAddress.TryParse(host, out IPAddress? literal))
            return Allows(host, literal);
        return MatchesName(host);
    }

    /// <param name="address">One of the addresses that the host has resolved to.</param>
    /// <exception cref="ConnectException">The connection is not allowed.</exception>
    public void ThrowIfRefused(string host, IPAddress address)
    {
        if (Allows(host, address))
            return;
        throw new ConnectException(ConnectPhase.NameLookup, entries.Count == 0
            ? $"its address is internal, so add the host to {option} on every node that may lead"
            : $"its address is not in the node's {option}");
    }

    private static IPNetwork? ParseNetwork(string entry)
    {
        if (IPAddress.TryParse(entry, out IPAddress? address))
            return new IPNetwork(address, address.GetAddressBytes().Length * 8);
        if (!IPNetwork.TryParse(entry, out IPNetwork network))
            return null;
        return network;
    }

    private bool Allows(string host, IPAddress address)
    {
        IPAddress normalized = address.IsIPv4MappedToIPv6 ? address.MapToIPv4() : address;
        if (entries.Count == 0)
            return PublicAddresses.Contains(normalized);
        return entries.Any(entry => ParseNetwork(entry)?.Contains(normalized) == true)
            || (MatchesName(host) && !normalized.IsIPv6LinkLocal && !LinkLocalV4.Contains(normalized));
    }

    private bool MatchesName(string host)
    {
        if (entries.Count == 0 || entries.Contains(EveryHost))
            return true;
        return !IPAddress.IsValid(host) && entries.Any(entry => MatchesEntry(host, entry));
    }

    private static bool MatchesEntry(string host, string entry)
    {
        if (entry is ['*', .. var suffix])
            return host.EndsWith(suffix, StringComparison.OrdinalIgnoreCase);
        return host.Equals(entry, StringComparison.OrdinalIgnoreCase);
    }
}
