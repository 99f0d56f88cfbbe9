namespace Regatta.Server.Options;

/// <summary>The options for sign-in by OpenID Connect. Immutable.</summary>
public sealed record OidcOptions
{
    /// <summary>The identity provider's issuer URL, exactly as it appears in the <c>iss</c> claim. If empty, sign-in is disabled.</summary>
    public string Issuer { get; init; } = "";

    /// <summary>Regatta's client ID at the issuer. Tokens must have it in the claim <c>aud</c>.</summary>
    public string ClientId { get; init; } = "";

    /// <summary>The claim with the user's name.</summary>
    public string NameClaim { get; init; } = "sub";

    /// <summary>The claim with the user's groups.</summary>
    public string GroupsClaim { get; init; } = "groups";
}
