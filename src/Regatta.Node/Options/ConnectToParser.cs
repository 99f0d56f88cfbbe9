using System.Collections.Immutable;
using System.Net;
using Regatta.Server.Options;

namespace Regatta.Node.Options;

/// <summary>Parses and formats a list of HOST:PORT=HOST:PORT, the value of replication.connect-to.</summary>
internal static class ConnectToParser
{
    public static bool TryParse(string text, out ImmutableDictionary<DnsEndPoint, DnsEndPoint> value, out string? problem)
    {
        value = ImmutableDictionary<DnsEndPoint, DnsEndPoint>.Empty;
        problem = null;
        foreach (string route in text.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries))
        {
            if (route.Split('=').Select(ParseEndpoint).ToArray() is not [{ } from, { } to])
                problem = "must be a list of HOST:PORT=HOST:PORT separated by commas";
            else if (value.ContainsKey(from))
                problem = $"must have only one route for {Format(from)}";
            else
                value = value.Add(from, to);
        }
        return problem is null;
    }

    public static string Format(ImmutableDictionary<DnsEndPoint, DnsEndPoint> routes) =>
        string.Join(',', routes.Select(static route => $"{Format(route.Key)}={Format(route.Value)}").Order(StringComparer.Ordinal));

    private static string Format(DnsEndPoint endpoint) => $"{endpoint.Host}:{endpoint.Port}";

    // Spells the host as the HTTP client does when it connects: lower case, with IPv6 addresses in brackets.
    private static DnsEndPoint? ParseEndpoint(string text)
    {
        if (HostPort.IsValid(text) && Uri.TryCreate("http://" + text, UriKind.Absolute, out Uri? url) && url.Port > 0)
            return new DnsEndPoint(url.HostNameType == UriHostNameType.IPv6 ? $"[{url.IdnHost}]" : url.IdnHost, url.Port);
        return null;
    }
}
