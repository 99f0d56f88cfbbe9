using System.Reflection;
using System.Security.Cryptography;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Routing;

namespace Regatta.WebConsole;

/// <summary>
/// Serves the web console's static files, which are embedded in the assembly from wwwroot. The console uses the JSON API.
/// </summary>
public static class WebConsoleAssets
{
    private const string ResourcePrefix = "console/";

    /// <summary>Adds a route for each file of the web console.</summary>
    /// <param name="tokenEndpoint">Returns the URL from which the console gets ID tokens, or an empty string if sign-in is off.</param>
    /// <param name="sendBody">Sends a file's content, and may compress it.</param>
    public static void MapRoutes(
        IEndpointRouteBuilder routes, Func<string> tokenEndpoint, Func<HttpContext, ReadOnlyMemory<byte>, Task> sendBody)
    {
        Assembly assembly = typeof(WebConsoleAssets).Assembly;
        foreach (string resource in assembly.GetManifestResourceNames()
            .Where(static name => name.StartsWith(ResourcePrefix, StringComparison.Ordinal)))
        {
            string name = resource[ResourcePrefix.Length..];
            // Load each file on first request, because the console is never opened on most nodes.
            Lazy<WebConsoleAsset> file = new(() => WebConsoleAsset.Read(assembly, resource));
            routes.MapGet(
                name == "index.html" ? "/" : "/" + resource,
                (RequestDelegate)(http => file.Value.SendAsync(http, tokenEndpoint(), sendBody)));
        }
    }

    // Builds the Content-Security-Policy. The console may contact only this node and the server that issues ID tokens, and other pages may
    // not embed it in a frame.
    private static string BuildContentSecurityPolicy(string tokenEndpoint)
    {
        string issuer = Uri.TryCreate(tokenEndpoint, UriKind.Absolute, out Uri? url) ? $" {url.Scheme}://{url.IdnHost}:{url.Port}" : "";
        return $"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'{issuer}; base-uri 'none'; "
            + "form-action 'none'; frame-ancestors 'none'";
    }

    private sealed record WebConsoleAsset(byte[] Content, string ContentType, string ETag)
    {
        public static WebConsoleAsset Read(Assembly assembly, string resource)
        {
            using Stream stream = assembly.GetManifestResourceStream(resource)!;
            byte[] content = new byte[stream.Length];
            stream.ReadExactly(content);
            string type = Path.GetExtension(resource) switch
            {
                ".html" => "text/html; charset=utf-8",
                ".css" => "text/css; charset=utf-8",
                ".js" => "text/javascript; charset=utf-8",
                ".txt" => "text/plain; charset=utf-8",
                _ => "image/svg+xml",
            };
            return new WebConsoleAsset(content, type, $"\"{Convert.ToHexStringLower(SHA256.HashData(content).AsSpan(0, 8))}\"");
        }

        public Task SendAsync(HttpContext http, string tokenEndpoint, Func<HttpContext, ReadOnlyMemory<byte>, Task> sendBody)
        {
            http.Response.Headers.ContentSecurityPolicy = BuildContentSecurityPolicy(tokenEndpoint);
            http.Response.Headers.XContentTypeOptions = "nosniff";
            // Make browsers revalidate, because the files can change when the node is upgraded.
            http.Response.Headers.CacheControl = "no-cache";
            // The ETag is weak, because it names the file in every encoding.
            http.Response.Headers.ETag = "W/" + ETag;
            if (http.Request.GetTypedHeaders().IfNoneMatch.Any(etag => etag.Tag == ETag))
            {
                http.Response.StatusCode = StatusCodes.Status304NotModified;
                http.Response.Headers.Vary = "Accept-Encoding";
                return Task.CompletedTask;
            }

            http.Response.ContentType = ContentType;
            return sendBody(http, Content);
        }
    }
}
