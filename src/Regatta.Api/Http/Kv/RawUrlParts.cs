using System.Net;
using System.Text;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Regatta.Server;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// The parts of a request's raw URL, still percent-encoded. The web server's decoded path would corrupt some keys, because it resolves ".."
/// and does not distinguish "%2F" from "%252F".
/// </summary>
/// <param name="RouteTemplate">The path with placeholders, as in <see cref="KvHttpRoute.Path"/>. Empty if the URL names no table.</param>
internal sealed record RawUrlParts(string RouteTemplate, string Table, string Key, string Query)
{
    /// <summary>The path and query as the client sent them.</summary>
    public static string GetRawUrl(HttpContext http)
    {
        string raw = http.Features.GetRequiredFeature<IHttpRequestFeature>().RawTarget;
        // A proxy might send an absolute URL, so strip the scheme and the host.
        return !raw.StartsWith('/') && raw.Split('/', 4) is [_, "", _, var rest] ? "/" + rest : raw;
    }

    public static RawUrlParts Of(HttpContext http)
    {
        string[] parts = GetRawUrl(http).Split('?', 2);
        string query = parts.ElementAtOrDefault(1) ?? "";
        return parts[0].Split('/', 5) switch
        {
            [_, var version, var kind, var table] => new($"/{version}/{kind}/{{table}}", table, "", query),
            [_, var version, var kind, var table, var key] => new($"/{version}/{kind}/{{table}}/{{key}}", table, key, query),
            _ => new("", "", "", query),
        };
    }

    /// <summary>Percent-decodes part of a path. Unlike in a query, "+" is a literal plus sign rather than a space.</summary>
    public static byte[] DecodePath(string text) => DecodeQuery(text.Replace("+", "%2B", StringComparison.Ordinal));

    /// <summary>Percent-decodes part of a query string. A "+" becomes a space.</summary>
    /// <exception cref="ServerException">A percent sign is not followed by two hex digits.</exception>
    public static byte[] DecodeQuery(string text)
    {
        for (int index = text.IndexOf('%'); index >= 0; index = text.IndexOf('%', index + 1))
        {
            if (!Uri.IsHexEncoding(text, index))
                throw ServerError.Invalid("the URL has a % without two hex digits after it; write a percent sign as %25").ToException();
        }

        byte[] encoded = Encoding.UTF8.GetBytes(text);
        return WebUtility.UrlDecodeToBytes(encoded, 0, encoded.Length);
    }
}
