using System.Diagnostics.CodeAnalysis;
using System.Globalization;
using System.Net;

namespace Regatta.Client;

/// <summary>The host and port at which clients connect to a node.</summary>
/// <param name="Host">Name or numeric address; IPv6 addresses without brackets.</param>
/// <param name="Port">1 to 65535.</param>
public sealed record Endpoint(string Host, int Port)
{
    private const string SyntaxHint = "HOST:PORT, http://HOST:PORT or https://HOST:PORT, such as 127.0.0.1:8443";

    internal const string UserInfoError = $"an endpoint cannot have a user name or password; write {SyntaxHint}";

    private const string HttpsPrefix = "https://";

    private const string HttpPrefix = "http://";

    /// <summary>Whether to use TLS. If null, TLS is used when <see cref="ClientOptions.Certificates"/> is set.</summary>
    public bool? UsesTls { get; init; }

    internal bool IsLoopback => IPAddress.TryParse(Host, out IPAddress? address)
        ? IPAddress.IsLoopback(address)
        : string.Equals(Host, "localhost", StringComparison.OrdinalIgnoreCase);

    public override string ToString() => Host.Contains(':', StringComparison.Ordinal) ? $"[{Host}]:{Port}" : $"{Host}:{Port}";

    /// <param name="text">HOST:PORT, http://HOST:PORT or https://HOST:PORT.</param>
    /// <param name="endpoint">The endpoint, if the text is valid.</param>
    /// <param name="error">If the text is invalid, an error message that quotes it and lists the allowed forms.</param>
    public static bool TryParse(string text, [NotNullWhen(true)] out Endpoint? endpoint, [NotNullWhen(false)] out string? error)
    {
        endpoint = null;
        ReadOnlySpan<char> rest = text.AsSpan().Trim().TrimEnd('/');
        bool? usesTls = null;
        if (rest.StartsWith(HttpsPrefix, StringComparison.OrdinalIgnoreCase))
        {
            usesTls = true;
            rest = rest[HttpsPrefix.Length..];
        }
        else if (rest.StartsWith(HttpPrefix, StringComparison.OrdinalIgnoreCase))
        {
            usesTls = false;
            rest = rest[HttpPrefix.Length..];
        }

        error = null;
        int colon = rest.LastIndexOf(':');
        // The text might have a password, so do not quote it.
        if (rest.Contains('@'))
            error = UserInfoError;
        else if (colon <= 0 || !int.TryParse(rest[(colon + 1)..], NumberStyles.None, CultureInfo.InvariantCulture, out int port)
            || port is 0 or > 65535
            || ParseHost(rest[..colon]) is not { } host)
            error = $"\"{text}\" is not an endpoint; write {SyntaxHint}";
        else if (IPAddress.TryParse(host, out IPAddress? ip) && (ip.Equals(IPAddress.Any) || ip.Equals(IPAddress.IPv6Any)))
            error = $"\"{text}\" is a listen address; use an address of the node's machine, such as 127.0.0.1:{port}";
        else
            endpoint = new Endpoint(host, port) { UsesTls = usesTls };
        return endpoint is not null;
    }

    internal Uri ToUri(bool hasCertificates) =>
        new UriBuilder(UsesTls ?? hasCertificates ? Uri.UriSchemeHttps : Uri.UriSchemeHttp, Host, Port).Uri;

    private static string? ParseHost(ReadOnlySpan<char> text)
    {
        string host = text.ToString();
        return Uri.CheckHostName(host) switch
        {
            UriHostNameType.Dns or UriHostNameType.IPv4 => host,
            // Require brackets around an IPv6 address, because its last group could otherwise be mistaken for the port.
            UriHostNameType.IPv6 when host[0] == '[' => host[1..^1],
            _ => null,
        };
    }
}
