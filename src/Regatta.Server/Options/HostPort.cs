using System.Diagnostics.CodeAnalysis;
using System.Globalization;
using System.Net;

namespace Regatta.Server.Options;

/// <summary>Parses HOST:PORT addresses. A numeric IPv6 address is written in brackets.</summary>
internal static class HostPort
{
    public static bool IsValid(string text) => TrySplit(text, out _, out _);

    /// <summary>Whether a node can listen on the address: the host must be an IP address or localhost, not another host name.</summary>
    public static bool IsListenable(string text) =>
        TrySplit(text, out string? host, out _) && (host == "localhost" || IPAddress.TryParse(host, out _));

    public static bool IsWildcard(IPAddress address) => address.Equals(IPAddress.Any) || address.Equals(IPAddress.IPv6Any);

    /// <summary>Whether the host is localhost or a loopback IP address. Does not resolve other names.</summary>
    public static bool IsLoopback(string host) =>
        host == "localhost" || (IPAddress.TryParse(host, out IPAddress? ip) && IPAddress.IsLoopback(ip));

    /// <param name="host">The host, without the brackets of an IPv6 address.</param>
    /// <param name="port">0 to 65535.</param>
    public static bool TrySplit(string text, [NotNullWhen(true)] out string? host, out int port)
    {
        int colon = text.LastIndexOf(':');
        host = colon > 0 ? StripBrackets(text[..colon]) : null;
        port = 0;
        return host is not null
            && Uri.CheckHostName(host) != UriHostNameType.Unknown
            && int.TryParse(text.AsSpan(colon + 1), NumberStyles.None, CultureInfo.InvariantCulture, out port)
            && port is >= 0 and <= 65535;
    }

    // Strips the brackets from an IPv6 address. Rejects one without brackets, because its last group could be mistaken for the port.
    private static string? StripBrackets(string host) => host switch
    {
        ['[', .. string inner, ']'] => inner.Contains(':', StringComparison.Ordinal) ? inner : null,
        _ => host.Contains(':', StringComparison.Ordinal) ? null : host,
    };
}
