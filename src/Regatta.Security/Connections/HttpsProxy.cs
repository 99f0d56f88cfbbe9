using System.Net;
using System.Net.Sockets;
using System.Text;

namespace Regatta.Security.Connections;

/// <summary>The HTTP proxy that <c>HTTPS_PROXY</c> names, and the exceptions in <c>NO_PROXY</c>. Immutable.</summary>
/// <remarks>No error quotes the variable or the proxy's reply, because either can contain the password.</remarks>
internal sealed class HttpsProxy
{
    private const int MaxReplyBytes = 16 << 10;

    private readonly string _authorization = "";
    private readonly string[] _exclusions;

    private HttpsProxy(string url, string exclusions)
    {
        _exclusions = exclusions.Split([',', ' '], StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries);
        string[] parts = url.Split("://", 2);
        if (parts is [var scheme, _] && !scheme.Equals(Uri.UriSchemeHttp, StringComparison.OrdinalIgnoreCase))
            return;
        // Split at the last '@'. Uri would mistake part of a password with an unescaped '/' or '#' for the host.
        int at = parts[^1].LastIndexOf('@');
        if (Uri.TryCreate($"http://{parts[^1][(at + 1)..]}", UriKind.Absolute, out Uri? parsed))
            Address = new DnsEndPoint(parsed.IdnHost, parsed.Port);
        if (at <= 0)
            return;
        string user = parts[^1][..at];
        byte[] credentials = Encoding.UTF8.GetBytes(Uri.UnescapeDataString(user.Contains(':') ? user : $"{user}:"));
        _authorization = $"Proxy-Authorization: Basic {Convert.ToBase64String(credentials)}\r\n";
    }

    /// <summary>The proxy of this process, or null if there is none.</summary>
    public static HttpsProxy? FromEnvironment { get; } = Read(Environment.GetEnvironmentVariable);

    /// <summary>Null if the variable is malformed, or names another kind of proxy.</summary>
    public DnsEndPoint? Address { get; }

    public static HttpsProxy? Read(Func<string, string?> getVariable)
    {
        return ReadVariable("https_proxy") is { Length: > 0 } url ? new HttpsProxy(url, ReadVariable("no_proxy")) : null;

        string ReadVariable(string name) =>
            (getVariable(name) is { Length: > 0 } value ? value : getVariable(name.ToUpperInvariant()) ?? "").Trim();
    }

    public bool AppliesTo(DnsEndPoint target)
    {
        if (IPAddress.TryParse(target.Host, out IPAddress? address))
            return !IPAddress.IsLoopback(address) && !_exclusions.Any(entry => Matches(entry, address, target.Port));
        return !_exclusions.Append("localhost").Any(entry => Matches(entry, target.Host.TrimEnd('.'), target.Port));
    }

    /// <summary>Asks the proxy at the other end of the socket to connect it to the target (RFC 9110, section 9.3.6).</summary>
    public async Task OpenTunnelAsync(Socket socket, DnsEndPoint target, CancellationToken token)
    {
        string authority = IPAddress.TryParse(target.Host, out IPAddress? address)
            ? new IPEndPoint(address, target.Port).ToString()
            : $"{target.Host}:{target.Port}";
        using NetworkStream stream = new(socket, ownsSocket: false);
        string request = $"CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{_authorization}\r\n";
        await stream.WriteAsync(Encoding.ASCII.GetBytes(request), token).ConfigureAwait(false);

        // This cannot read any of the target's bytes, because a TLS server waits for its client.
        byte[] reply = new byte[MaxReplyBytes];
        for (int length = 0; reply.AsSpan(0, length).IndexOf("\r\n\r\n"u8) < 0;)
        {
            if (length == reply.Length)
                throw new IOException("the proxy's reply is too long");
            length += await stream.ReadAtLeastAsync(reply.AsMemory(length), 1, throwOnEndOfStream: true, token).ConfigureAwait(false);
        }

        if (!reply.AsSpan().StartsWith("HTTP/1."u8) || !int.TryParse(reply.AsSpan("HTTP/1.1 ".Length, 3), out int status))
            throw new IOException("the proxy does not speak HTTP");
        if (status / 100 != 2)
            throw new IOException($"the proxy returned {status}{HintFor((HttpStatusCode)status, target.Port)}");
    }

    private static string HintFor(HttpStatusCode status, int port) => status switch
    {
        HttpStatusCode.Unauthorized or HttpStatusCode.ProxyAuthenticationRequired => ", so check the user and password",
        HttpStatusCode.Forbidden => $", so check that it allows this host and port {port}",
        _ => "",
    };

    private static bool Matches(string entry, IPAddress address, int port)
    {
        if (entry == "*")
            return true;
        if (IPNetwork.TryParse(entry, out IPNetwork network) && network.Contains(address))
            return true;
        if (!IPEndPoint.TryParse(entry, out IPEndPoint? host))
            return false;

        bool coversPort = host.Port == 0 || host.Port == port;
        return host.Address.Equals(address) && coversPort;
    }

    private static bool Matches(string entry, string host, int port) => entry == "*"
        || (entry.Contains(':') ? $".{host}:{port}" : $".{host}").EndsWith($".{entry.Trim('*', '.')}", StringComparison.OrdinalIgnoreCase);
}
