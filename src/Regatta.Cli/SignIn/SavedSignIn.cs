using Duende.IdentityModel.Client;
using Microsoft.IdentityModel.JsonWebTokens;
using Regatta.Client;
using Regatta.Server.Access.Oidc;
using ClientOptions = Regatta.Client.ClientOptions;

namespace Regatta.Cli.SignIn;

/// <summary>The tokens that <c>regatta login</c> obtained for one account at an OIDC issuer. Immutable.</summary>
/// <param name="Nodes">
/// The nodes that the account has signed in to; see <see cref="GetNodeIdentifiers"/>. Only they get the ID token.
/// </param>
/// <param name="RevocationEndpoint">The issuer's URL for revoking tokens, or null if it has none.</param>
internal sealed record SavedSignIn(string Issuer, string ClientId, string TokenEndpoint, string? RevocationEndpoint, string[] Nodes)
{
    public required string IdToken { get; init; }

    /// <summary>Null if the issuer provided none.</summary>
    public string? RefreshToken { get; init; }

    /// <summary>When the ID token expires, by this machine's clock, which may differ from the issuer's.</summary>
    public DateTimeOffset Expiry { get; init; }

    public DateTimeOffset RenewAt { get; init; }

    /// <summary>The client secret that the nodes publish, or null if the issuer needs none.</summary>
    public string? PublicSecret { get; init; }

    /// <summary>
    /// Identifies each node by its URL and the file of CAs that verifies it. The URL alone is not enough: a forwarded port or a private
    /// address can lead to several deployments.
    /// </summary>
    public static string[] GetNodeIdentifiers(ClientOptions options)
    {
        string caSuffix = options.Certificates is { Authorities: { Length: > 0 } file } ? " " + Path.GetFullPath(file) : "";
        return [.. options.Endpoints.Select(endpoint => endpoint.ToUri(options.Certificates is not null).AbsoluteUri + caSuffix)];
    }

    /// <summary>Returns an endpoint that has no TLS although the user did not write http://, or null.</summary>
    public static Endpoint? FindImplicitPlaintextEndpoint(ClientOptions options) =>
        options.Certificates is null ? options.Endpoints.FirstOrDefault(static endpoint => endpoint.UsesTls is null) : null;

    public bool IsValidFor(ClientOptions options) =>
        FindImplicitPlaintextEndpoint(options) is null && !GetNodeIdentifiers(options).Except(Nodes).Any();

    public bool IsSameAccount(SavedSignIn other)
    {
        if (Issuer != other.Issuer || ClientId != other.ClientId)
            return false;
        if (IdToken == other.IdToken)
            return true;
        return GetSubject() is { Length: > 0 } subject && subject == other.GetSubject();
    }

    /// <summary>
    /// Returns a copy of this sign-in with the tokens from the issuer's reply. The next renewal is scheduled halfway through the ID token's
    /// lifetime.
    /// </summary>
    /// <exception cref="IssuerException">The issuer refused the request, or returned no ID token.</exception>
    public SavedSignIn WithTokens(TokenResponse reply, DateTimeOffset now)
    {
        if (reply.GetOAuthError() is not null)
            throw CreateError(reply);
        try
        {
            JsonWebToken token = new(reply.IdentityToken);
            TimeSpan lifetime = token.ValidTo - (token.IssuedAt == default ? now.UtcDateTime : token.IssuedAt);
            return this with
            {
                IdToken = token.EncodedToken,
                RefreshToken = reply.GetField("refresh_token") ?? RefreshToken,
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

    public IssuerException CreateError(ProtocolResponse reply) => new(
        $"the identity provider {Issuer} refused the request: {reply.GetOAuthError()}"
        + (reply.GetField("error_description") is { } description ? $" ({description})" : "")
        + (reply.GetOAuthError() == "invalid_scope" ? "; an administrator can choose the scopes with access.oidc-scopes" : ""));

    private string? GetSubject()
    {
        try
        {
            return new JsonWebToken(IdToken).Subject;
        }
        catch (ArgumentException)
        {
            return null;
        }
    }
}
