namespace Regatta.Server.Calls;

/// <summary>
/// The namespaces of users and groups from OpenID Connect issuers: <c>oidc:NAME</c>, and <c>oidc.ISSUER:NAME</c> for a named issuer. An
/// issuer's name has no colon, so no prefix begins with another, and no issuer can produce another's names.
/// </summary>
internal static class OidcIdentityNames
{
    public const string ReservedMessage = "names that begin with 'oidc:' or 'oidc.ISSUER:' are reserved for sign-in";

    private const string DefaultPrefix = "oidc:";
    private const string NamedIssuerPrefix = "oidc.";

    public static string PrefixOf(string issuerName) => issuerName.Length == 0 ? DefaultPrefix : $"{NamedIssuerPrefix}{issuerName}:";

    /// <summary>Whether only an issuer can give this name. Certificates and Regatta's own tokens cannot have it.</summary>
    public static bool IsReserved(string name) => name.StartsWith(DefaultPrefix, StringComparison.Ordinal) || IsFromNamedIssuer(name);

    public static bool IsFromNamedIssuer(string name) =>
        name.StartsWith(NamedIssuerPrefix, StringComparison.Ordinal) && name.Contains(':', StringComparison.Ordinal);
}
