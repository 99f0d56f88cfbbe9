using System.Collections.Concurrent;
using System.Diagnostics.CodeAnalysis;
using Microsoft.IdentityModel.JsonWebTokens;
using Microsoft.IdentityModel.Tokens;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Options;
using static Regatta.Server.Access.Oidc.TokenClaims;

namespace Regatta.Server.Access.Oidc;

/// <summary>Identifies clients by the ID tokens of an OpenID Connect issuer (docs/design/decisions/0068). Thread-safe.</summary>
internal sealed class IdTokens(OidcOptions options, IssuerKeys keys, TimeProvider time)
{
    /// <summary>Maximum number of cached tokens. They are cached because verifying a signature takes longer than serving a read.</summary>
    private const int MostCached = 2000;

    /// <summary>How far the issuer's clock may run ahead of ours before its new tokens are rejected as not yet valid.</summary>
    private static readonly TimeSpan ClockSkew = TimeSpan.FromMinutes(1);

    // No symmetric algorithms: anyone who can verify such a token can also forge one.
    private static readonly string[] Algorithms = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512"];

    public static readonly Caller UnknownKey = Caller.Refused(
        "the token is not signed with a key that this node has from its issuer; sign in again, or ask an administrator whether "
            + "`regatta status` reports a problem with the issuer");

    public static readonly Caller OtherIssuer =
        Caller.Refused("the token comes from an issuer other than access.oidc-issuer and access.oidc-issuers");

    public static readonly Caller Malformed = Caller.Refused("the token is not a valid JWT; check that it was copied completely");

    private readonly Caller _otherClient = Caller.Refused($"the token was issued for a client other than {options.NameOf("client-id")}");
    private readonly string[] _clients = options.ConsoleClientId is "" ? [options.ClientId] : [options.ClientId, options.ConsoleClientId];
    private readonly string[] _urls = SpellingsOf(options.Issuer);
    private readonly JsonWebTokenHandler _handler = new();
    private readonly ConcurrentDictionary<string, Verified> _cache = new(StringComparer.Ordinal);
    private int _overflows;

    /// <summary>Whether a token has the three parts of a signed JWT. Regatta's own tokens have no dots.</summary>
    public static bool IsJwt(string token) => token.AsSpan().Count('.') == 2;

    /// <summary>Returns the settings that a client needs to get an ID token from the issuer.</summary>
    public SignInInfo Describe()
    {
        SignInInfo info = new() { Issuer = options.Issuer, ClientId = options.ClientId, PublicSecret = options.PublicSecret };
        if (!options.Scopes.IsEmpty)
            info.Scopes.AddRange(options.Scopes.Prepend("openid").Distinct());
        if (keys.Current?.Stored.Browser is { } stored)
        {
            info.Browser = new BrowserSignIn
            {
                AuthorizationEndpoint = stored.AuthorizationEndpoint,
                TokenEndpoint = stored.TokenEndpoint,
                // A browser tab needs no token that outlives the session at the issuer.
                Scopes = { options.Scopes.IsEmpty ? stored.Scopes : info.Scopes.Except(["offline_access"]) },
                ClientId = _clients[^1],
                PublicSecret = options.ConsoleClientId is "" ? options.PublicSecret : options.ConsolePublicSecret,
            };
        }

        return info;
    }

    /// <summary>Whether this value of the <c>iss</c> claim names this issuer.</summary>
    public bool HasUrl(string url) => _urls.Contains(url);

    /// <summary>Returns the earlier result of <see cref="Read"/> for this token, if it still holds.</summary>
    public Caller? Cached(string token) => _cache.TryGetValue(token, out Verified? known) && Holds(known) ? known.Caller : null;

    /// <summary>
    /// Refreshes the issuer's keys if the token was signed with an unknown key, because the issuer might have just rotated them. Never
    /// throws.
    /// </summary>
    public Task PrepareAsync(string token) =>
        IsJwt(token) && ReferenceEquals(Read(token), UnknownKey) ? keys.RefreshAsync() : Task.CompletedTask;

    /// <summary>
    /// Verifies a token and returns its user, or a <see cref="Caller.Refused"/> caller if the token is invalid. Does no I/O.
    /// </summary>
    [SuppressMessage("Usage", "VSTHRD002", Justification = "All keys are in memory: the task has completed.")]
    public Caller Read(string token)
    {
        if (Cached(token) is { } known)
            return known;
        if (keys.Current is not { } published)
            return UnknownKey;
        TokenValidationResult result = _handler.ValidateTokenAsync(token, Requirements(published)).GetAwaiter().GetResult();
        if (!result.IsValid)
            return Refusal(result.Exception);
        JsonWebToken valid = (JsonWebToken)result.SecurityToken;
        Caller caller = OwnerOf(valid) with { Expires = new DateTimeOffset(valid.ValidTo, TimeSpan.Zero) };
        if (_cache.Count < MostCached)
            _cache[token] = new Verified(caller, valid.ValidTo, published);
        else
            Volatile.Write(ref _overflows, 1);
        return caller;
    }

    /// <summary>Evicts cached tokens that have expired or were verified before the issuer's keys changed.</summary>
    /// <returns>
    /// True if a token that <see cref="Read"/> accepted earlier might now be invalid. Open streams must then be authorized again.
    /// </returns>
    public bool Sweep() =>
        _cache.Count(entry => !Holds(entry.Value) && _cache.TryRemove(entry)) + Interlocked.Exchange(ref _overflows, 0) > 0;

    private Caller Refusal(Exception cause) => cause switch
    {
        SecurityTokenInvalidLifetimeException => Caller.Refused("the token has expired, or is not valid yet; sign in again"),
        SecurityTokenInvalidAudienceException => _otherClient,
        SecurityTokenInvalidIssuerException => OtherIssuer,
        ArgumentException => Malformed,
        _ => UnknownKey,
    };

    /// <summary>
    /// Distinguishes ID tokens from access and logout tokens, which the issuer signs with the same keys. Also rejects tokens with a
    /// <c>crit</c> header, which we do not support and must not ignore (RFC 7515).
    /// </summary>
    private static bool IsIdToken(JsonWebToken token) => (token.Typ is "" || token.Typ.Equals("JWT", StringComparison.OrdinalIgnoreCase))
        && !token.TryGetHeaderValue("crit", out object _) && !Values(token, "events").Any();

    private Caller OwnerOf(JsonWebToken token)
    {
        try
        {
            return !IsIdToken(token) ? Caller.Refused("the token is not an ID token; send the issuer's id_token")
                : Values(token, "azp").Except(_clients).Any() ? _otherClient
                : NamedIn(token);
        }
        catch (InvalidOperationException)
        {
            // The library decodes claims only when they are read, and throws if one is not valid Unicode.
            return Malformed;
        }
    }

    private Caller NamedIn(JsonWebToken token)
    {
        if (Values(token, options.NameClaim).ToArray() is not [string name])
            return Caller.Refused($"the token must have one claim '{options.NameClaim}' with the name ({options.NameOf("name-claim")})");
        if (options.NameClaim == "email" && ObjectionToEmail(token, name) is { } objection)
            return Caller.Refused(objection);
        return Caller.OfIssuer(SignInNames.PrefixOf(options.Name), name, Values(token, options.GroupsClaim));
    }

    private bool Holds(Verified token) => ReferenceEquals(token.Keys, keys.Current) && token.Expiry > time.GetUtcNow().UtcDateTime;

    private TokenValidationParameters Requirements(PublishedKeys published)
    {
        DateTime now = time.GetUtcNow().UtcDateTime;
        return new TokenValidationParameters
        {
            IssuerSigningKeys = published.Keys,
            ValidAlgorithms = Algorithms,
            ValidAudiences = _clients,
            IgnoreTrailingSlashWhenValidatingAudience = false,
            ValidIssuers = _urls,
            LifetimeValidator = (start, end, _, _) => end > now && !(start > now + ClockSkew),
        };
    }

    /// <summary>A cache entry for a verified token: its user, its expiry time, and the issuer's keys that were used to verify it.</summary>
    private sealed record Verified(Caller Caller, DateTime Expiry, PublishedKeys Keys);
}
