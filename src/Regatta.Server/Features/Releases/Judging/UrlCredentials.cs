using System.Net.Http.Headers;
using System.Text;
using System.Text.RegularExpressions;

namespace Regatta.Server.Features.Releases.Judging;

/// <summary>Redacts the credentials in health check and webhook URLs, or converts them to an authentication header. Pure.</summary>
internal static partial class UrlCredentials
{
    /// <summary>Replaces the URL's user name, password and query string with asterisks.</summary>
    public static string Redact(string url) => CredentialsPattern().Replace(url, "***");

    /// <summary>Hides everything but the scheme, host and port, because the path of a webhook URL is often a secret too.</summary>
    public static string RedactToOrigin(string url) =>
        new Uri(url).GetComponents(UriComponents.SchemeAndServer, UriFormat.UriEscaped) + "/***";

    public static AuthenticationHeaderValue? ToBasicAuth(Uri url)
    {
        if (url.UserInfo.Length == 0)
            return null;
        return new("Basic", Convert.ToBase64String(Encoding.UTF8.GetBytes(Uri.UnescapeDataString(url.UserInfo))));
    }

    // Matches a URL's "user:password" part and its query string. System.Uri is not used, because it cannot parse a host that contains a
    // variable such as $ring.
    [GeneratedRegex(@"(?<=^[^/]*//)[^/?#]*(?=@)|(?<=\?).+", RegexOptions.Singleline)]
    private static partial Regex CredentialsPattern();
}
