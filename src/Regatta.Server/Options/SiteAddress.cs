using System.Diagnostics.CodeAnalysis;

namespace Regatta.Server.Options;

/// <summary>Parses the URL of a node's replication port, as operators configure it and as sites exchange it.</summary>
internal static class SiteAddress
{
    /// <summary>Accepts http://HOST:PORT and https://HOST:PORT.</summary>
    public static bool TryParse(string text, [NotNullWhen(true)] out Uri? address) =>
        Uri.TryCreate(text, UriKind.Absolute, out address)
            && address is { Scheme: "http" or "https", PathAndQuery: "/", UserInfo: "", Host.Length: > 0, Port: > 0 };

    /// <summary>The form in which addresses are stored and compared.</summary>
    public static string Format(Uri address) => address.GetLeftPart(UriPartial.Authority);
}
