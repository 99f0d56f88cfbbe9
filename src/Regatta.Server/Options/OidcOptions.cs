namespace Regatta.Server.Options;

/// <summary>The options for sign-in by OpenID Connect. Immutable.</summary>
public sealed record OidcOptions
{
    /// <summary>The identity provider's issuer URL, exactly as it appears in the <c>iss</c> claim. If empty, sign-in is disabled.</summary>
    public string Issuer { get; init; } = "";

    /// <summary>
    /// The client ID under which Regatta is registered with the identity provider. A token's <c>aud</c> claim must contain it.
    /// </summary>
    public string ClientId { get; init; } = "";

    /// <summary>The claim with the user's name.</summary>
    public string NameClaim { get; init; } = "sub";

    /// <summary>The claim with the user's groups.</summary>
    public string GroupsClaim { get; init; } = "groups";
}
