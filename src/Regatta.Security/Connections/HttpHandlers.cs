using System.Net.Sockets;

namespace Regatta.Security.Connections;

/// <summary>Creates handlers for plain HTTP requests that connect with a <see cref="Dialer"/>.</summary>
internal static class HttpHandlers
{
    private static readonly Dialer DirectDialer = new(HostNameResolver.SlowLookupTimeout, TimeProvider.System);

    /// <summary>
    /// The handler follows no redirects and keeps no cookies. Its connections expire, so that DNS changes take effect. The TLS handshake
    /// counts towards the timeout of the request.
    /// </summary>
    /// <param name="proxy">The proxy for https:// URLs.</param>
    public static SocketsHttpHandler Create(HttpsProxy? proxy) => Create(proxy, filter: null);

    /// <summary>Creates such a handler for URLs that a user has chosen.</summary>
    public static SocketsHttpHandler Create(HttpsProxy? proxy, OutboundHostFilter? filter) => new()
    {
        AllowAutoRedirect = false,
        UseCookies = false,
        UseProxy = false,
        PooledConnectionLifetime = TimeSpan.FromMinutes(1),
        ConnectCallback = async (context, token) =>
        {
            bool hasTls = context.InitialRequestMessage.RequestUri?.Scheme == Uri.UriSchemeHttps;
            Dialer dialer = DirectDialer with { Proxy = hasTls ? proxy : null, Filter = filter };
            return new NetworkStream(await dialer.ConnectAsync(context.DnsEndPoint, token).ConfigureAwait(false), ownsSocket: true);
        },
    };
}
