using System.Text.Json;
using Microsoft.IdentityModel.JsonWebTokens;

namespace Regatta.Server.Access.Oidc;

/// <summary>Reads the claims of a verified token, and knows how providers differ in them.</summary>
internal static class TokenClaims
{
    public const string GoogleIssuer = "https://accounts.google.com";

    private static readonly string[] GoogleIssuerUrls = [GoogleIssuer, "accounts.google.com"];

    /// <summary>Returns the values of <c>iss</c> that mean this issuer. Only Google has two.</summary>
    public static string[] GetIssuerUrls(string issuer) => issuer == GoogleIssuer ? GoogleIssuerUrls : [issuer];

    /// <summary>Returns the non-empty values of a claim.</summary>
    /// <param name="claim">A name, or the path of a nested claim, such as <c>/kubernetes.io/namespace</c>.</param>
    /// <exception cref="InvalidOperationException">A claim is not valid Unicode.</exception>
    public static IEnumerable<string> ClaimValues(JsonWebToken token, string claim)
    {
        IEnumerable<string> values = claim.Split('/') is ["", string outer, _, ..] path
            ? NestedClaimValues(token, outer, path[2..])
            : token.Claims.Where(candidate => candidate.Type == claim).Select(static candidate => candidate.Value);
        return values.Where(static value => value.Length > 0);
    }

    /// <summary>A service account is its own authorized party, which Google names by its id or by its address.</summary>
    public static bool IsOfGoogleServiceAccount(JsonWebToken token) => GoogleIssuerUrls.Contains(token.Issuer)
        && ClaimValues(token, "azp").Intersect([.. ClaimValues(token, "sub"), .. ClaimValues(token, "email")]).Any();

    /// <summary>Returns why an email address cannot name the user, or null if it can. Many issuers let users enter any address.</summary>
    public static string? ValidateEmail(JsonWebToken token, string address)
    {
        // Entra ID never sends email_verified. Its xms_edov says that the user's tenant owns the address's domain.
        string[] verifiedFlags = [.. ClaimValues(token, "email_verified"), .. ClaimValues(token, "xms_edov")];
        if (verifiedFlags.Length == 0
            || !verifiedFlags.All(static flag => flag == "1" || flag.Equals("true", StringComparison.OrdinalIgnoreCase)))
        {
            return "the issuer has not verified your email address: the token's claim 'email_verified' must be true, "
                + "or at Entra ID the optional claim 'xms_edov'";
        }

        // A private Google account with a company's address stays verified after its owner has left the company.
        bool isManagedByGoogle = ClaimValues(token, "hd").Any() || address.EndsWith("@gmail.com", StringComparison.Ordinal)
            || (IsOfGoogleServiceAccount(token) && address.EndsWith(".gserviceaccount.com", StringComparison.Ordinal));
        if (GoogleIssuerUrls.Contains(token.Issuer) && !isManagedByGoogle)
            return "Google does not manage your email address: sign in with a Google Workspace or Gmail account";
        return null;
    }

    private static IEnumerable<string> NestedClaimValues(JsonWebToken token, string outer, string[] path)
    {
        if (!token.TryGetPayloadValue(outer, out JsonElement element))
            return [];
        foreach (string name in path)
        {
            if (element.ValueKind != JsonValueKind.Object || !element.TryGetProperty(name, out JsonElement inner))
                return [];
            element = inner;
        }

        JsonElement[] items = element.ValueKind == JsonValueKind.Array ? [.. element.EnumerateArray()] : [element];
        return items.Where(static item => item.ValueKind == JsonValueKind.String).Select(static item => item.GetString()!);
    }
}
