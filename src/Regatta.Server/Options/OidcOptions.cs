using System.Collections.Immutable;

namespace Regatta.Server.Options;

/// <summary>The options for one OpenID Connect issuer. Immutable.</summary>
public sealed record OidcOptions
{
    /// <summary>The issuer's name in <c>access.oidc-issuers</c>. Empty for the issuer that people sign in with.</summary>
    public string Name { get; init; } = "";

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

    /// <summary>A file with the issuer's JSON Web Key Set. If set, the node never contacts the issuer.</summary>
    public string KeysFile { get; init; } = "";

    /// <summary>The client secret, for providers that give one to public clients. Nodes tell it to anyone who asks.</summary>
    public string PublicSecret { get; init; } = "";

    /// <summary>The web console's client ID, if it cannot share <see cref="ClientId"/>. Tokens can name either.</summary>
    public string ConsoleClientId { get; init; } = "";

    /// <summary>Like <see cref="PublicSecret"/>, for <see cref="ConsoleClientId"/>.</summary>
    public string ConsolePublicSecret { get; init; } = "";

    /// <summary>The scopes that clients request. If empty, they choose from those that the issuer advertises.</summary>
    public ImmutableArray<string> Scopes { get; init; } = [];

    /// <summary>Names one of this issuer's settings, such as <c>client-id</c>, in a message.</summary>
    public string OptionName(string setting) => Name.Length == 0 ? $"access.oidc-{setting}" : $"{Name}.{setting} in access.oidc-issuers";
}
