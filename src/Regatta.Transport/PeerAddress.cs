using System.Globalization;
using System.Net;

namespace Regatta.Transport;

/// <summary>Parses node addresses of the form HOST:PORT. An IPv6 address is written in brackets.</summary>
internal static class PeerAddress
{
    /// <exception cref="ArgumentException">The text is not a valid address.</exception>
    public static EndPoint ParseForDial(string address)
    {
        (string host, int port) = Split(address);
        return IPAddress.TryParse(host, out IPAddress? ip) ? new IPEndPoint(ip, port) : new DnsEndPoint(host, port);
    }

    /// <exception cref="ArgumentException">The address is malformed, or its host is neither an IP address nor localhost.</exception>
    public static IPEndPoint ParseForListen(string address)
    {
        (string host, int port) = Split(address);
        if (host == "localhost")
            return new IPEndPoint(IPAddress.Loopback, port);
        if (!IPAddress.TryParse(host, out IPAddress? ip))
            throw new ArgumentException($"'{address}' must have a numeric address, or localhost", nameof(address));
        return new IPEndPoint(ip, port);
    }

    /// <summary>The host part of an address, without the port or IPv6 brackets.</summary>
    public static string GetHost(string address) => Split(address).Host;

    private static (string Host, int Port) Split(string address)
    {
        int colon = address.LastIndexOf(':');
        string host = colon > 0 ? address[..colon].TrimStart('[').TrimEnd(']') : "";
        if (host.Length == 0
            || !ushort.TryParse(address.AsSpan(colon + 1), NumberStyles.None, CultureInfo.InvariantCulture, out ushort port))
            throw new ArgumentException($"'{address}' must be HOST:PORT", nameof(address));
        return (host, port);
    }
}
