namespace Regatta.Server.Options;

/// <summary>The options for authenticating clients by the signed tokens (JWT) of an identity provider. Immutable.</summary>
public sealed record JwtOptions
{
    /// <summary>A file with the provider's public keys (JSON Web Key Set). Empty: such tokens are refused.</summary>
    public string KeysFile { get; init; } = "";

    /// <summary>The claim <c>aud</c> that a token must have.</summary>
    public string Audience { get; init; } = "";

    /// <summary>The claim <c>iss</c> that a token must have. Empty: any.</summary>
    public string Issuer { get; init; } = "";
}
