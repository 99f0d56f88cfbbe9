using System.Net;
using System.Text;
using System.Text.Json;
using Microsoft.IdentityModel.Protocols.OpenIdConnect;
using Regatta.Security.Connections;
using Regatta.Server.Options;

namespace Regatta.Server.Access.Oidc;

/// <summary>
/// Sends requests to an OpenID Connect issuer, for both the server and the CLI. Uses the system's CAs and proxy. Every request throws
/// <see cref="IssuerException"/> if there is no usable response within ten seconds. Thread-safe.
/// </summary>
public sealed class OidcIssuerClient(HttpMessageHandler handler) : HttpMessageInvoker(handler, disposeHandler: false)
{
    private readonly HttpClient _http = new(handler) { Timeout = TimeSpan.FromSeconds(10), MaxResponseContentBufferSize = 1 << 20 };

    /// <summary>Creates a client that does not follow redirects, because a redirect could leak a token to another host.</summary>
    public static OidcIssuerClient Create()
    {
        HttpsProxy? proxy = HttpsProxy.FromEnvironment is { Address: not null } supported ? supported : null;
        SocketsHttpHandler connections = HttpHandlers.Create(proxy);
        // Leave other kinds of proxies to .NET, such as SOCKS or the one in a desktop's settings.
        connections.UseProxy = proxy is null;
        return new OidcIssuerClient(connections);
    }

    /// <summary>Whether the URL is safe for transferring keys and tokens, because it uses HTTPS or a loopback address.</summary>
    public static bool IsSecure(string? url) => Uri.TryCreate(url, UriKind.Absolute, out Uri? parsed)
        && (parsed.Scheme == Uri.UriSchemeHttps || (parsed.Scheme == Uri.UriSchemeHttp && HostPort.IsLoopback(parsed.Host)));

    /// <summary>Omits optional scopes that the issuer does not advertise, because some issuers reject unknown scopes.</summary>
    public static IEnumerable<string> SelectScopes(OpenIdConnectConfiguration metadata) =>
        metadata.ScopesSupported.Intersect(["profile", "email", "groups"]).Prepend("openid");

    /// <summary>Reads the issuer's metadata (OpenID Connect Discovery 1.0, section 4).</summary>
    public async Task<OpenIdConnectConfiguration> DiscoverAsync(string issuer, CancellationToken cancellationToken)
    {
        string url = issuer.TrimEnd('/') + "/.well-known/openid-configuration";
        string document = await GetAsync(url, cancellationToken);
        OpenIdConnectConfiguration metadata = Parse(url, () => new OpenIdConnectConfiguration(document));
        if (metadata.Issuer != issuer)
        {
            throw new IssuerException(
                $"the configured URL does not match the issuer '{metadata.Issuer}' that the identity provider reports at {url}; "
                + "the two must be identical");
        }

        return metadata;
    }

    public static IssuerException UnexpectedStatusError(string url, HttpStatusCode status) =>
        new($"the identity provider at {url} answered with HTTP status {(int)status}")
        {
            IsTransient = status is HttpStatusCode.TooManyRequests or >= HttpStatusCode.InternalServerError,
        };

    /// <exception cref="IssuerException">The URL is not safe for keys and tokens.</exception>
    public static string RequireSecure(string? url)
    {
        if (!IsSecure(url))
            throw new IssuerException($"the identity provider's address '{url}' must be an https:// URL");
        return url!;
    }

    internal static T Parse<T>(string source, Func<T> parse)
    {
        try
        {
            return parse();
        }
        catch (Exception e) when (e is ArgumentException or JsonException or FormatException)
        {
            throw new IssuerException($"the identity provider's data from {source} is not a valid OpenID Connect document", e);
        }
    }

    internal async Task<string> GetAsync(string url, CancellationToken cancellationToken)
    {
        using HttpRequestMessage request = new(HttpMethod.Get, RequireSecure(url));
        using HttpResponseMessage response = await SendAsync(request, cancellationToken);
        if (response.StatusCode != HttpStatusCode.OK)
            throw UnexpectedStatusError(url, response.StatusCode);
        return Encoding.UTF8.GetString(await response.Content.ReadAsByteArrayAsync(cancellationToken));
    }

    /// <summary>Sends a request, and buffers the response.</summary>
    public override async Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancellationToken)
    {
        string url = RequireSecure(request.RequestUri?.OriginalString);
        try
        {
            return await _http.SendAsync(request, cancellationToken);
        }
        catch (HttpRequestException e) when (e.HttpRequestError == HttpRequestError.SecureConnectionError)
        {
            throw new IssuerException(
                $"the TLS handshake with the identity provider at {url} failed; "
                + "if the provider uses a private CA, add that CA to the operating system's trust store", e);
        }
        catch (HttpRequestException e) when (e.HttpRequestError == HttpRequestError.ProxyTunnelError)
        {
            // Leave out the cause, which quotes the proxy's URL.
            throw new IssuerException($"cannot reach the identity provider at {url}: the system's proxy did not connect to it");
        }
        catch (HttpRequestException e)
        {
            throw new IssuerException($"cannot reach the identity provider at {url}: {ConnectException.Describe(e)}", e);
        }
        catch (OperationCanceledException e) when (!cancellationToken.IsCancellationRequested)
        {
            throw new IssuerException($"the identity provider at {url} did not answer within {_http.Timeout.TotalSeconds} seconds", e);
        }
    }

    protected override void Dispose(bool disposing)
    {
        if (disposing)
            _http.Dispose();
        base.Dispose(disposing);
    }
}
