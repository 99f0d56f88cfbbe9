using Microsoft.IdentityModel.JsonWebTokens;
using Microsoft.IdentityModel.Protocols.OpenIdConnect;
using Regatta.Client;
using Regatta.Server.Access.Oidc;

namespace Regatta.Cli.SignIn;

/// <summary>The tokens that <c>regatta login</c> obtained from one OIDC issuer. Immutable.</summary>
/// <param name="Nodes">The URLs of the nodes that the user has signed in to. The ID token is sent only to these nodes.</param>
/// <param name="RevocationEndpoint">The issuer's URL for revoking tokens, or null if it has none.</param>
internal sealed record SavedSignIn(string Issuer, string ClientId, string TokenEndpoint, string? RevocationEndpoint, string[] Nodes)
{
    public required string IdToken { get; init; }

    /// <summary>Used to renew the ID token. Null if the issuer provided none.</summary>
    public string? RefreshToken { get; init; }

    /// <summary>When the ID token expires, by this machine's clock, which may differ from the issuer's.</summary>
    public DateTimeOffset Expiry { get; init; }

    public DateTimeOffset RenewAt { get; init; }

    public static string[] NodesOf(ClientOptions options) =>
        [.. options.Endpoints.Select(endpoint => endpoint.Url(options.Certificates is not null).AbsoluteUri)];

    public bool IsFrom(string issuer, string clientId) => Issuer == issuer && ClientId == clientId;

    /// <summary>
    /// Returns a copy of this sign-in with the tokens from the issuer's reply. The next renewal is scheduled halfway through the ID token's
    /// lifetime.
    /// </summary>
    /// <exception cref="IssuerException">The issuer refused the request, or returned no ID token.</exception>
    public SavedSignIn With(OpenIdConnectMessage reply, DateTimeOffset now)
    {
        if (reply.Error is not null)
            throw Refusal(reply);
        try
        {
            JsonWebToken token = new(reply.IdToken);
            TimeSpan lifetime = token.ValidTo - (token.IssuedAt == default ? now.UtcDateTime : token.IssuedAt);
            return this with
            {
                IdToken = reply.IdToken,
                RefreshToken = reply.RefreshToken ?? RefreshToken,
                Expiry = now + lifetime,
                RenewAt = now + (lifetime / 2),
            };
        }
        catch (ArgumentException e)
        {
            throw new IssuerException(
                $"the identity provider {Issuer} did not return an ID token; "
                + $"ask the provider's administrator to allow the scope 'openid' for the client '{ClientId}'", e);
        }
    }

    public IssuerException Refusal(OpenIdConnectMessage reply) =>
        new($"the identity provider {Issuer} refused the request: {reply.Error}{(reply.ErrorDescription is { } more ? $" ({more})" : "")}");
}
