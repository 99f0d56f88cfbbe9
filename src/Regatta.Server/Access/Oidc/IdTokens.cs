using System.Collections.Concurrent;
using System.Diagnostics.CodeAnalysis;
using Microsoft.IdentityModel.JsonWebTokens;
using Microsoft.IdentityModel.Tokens;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Options;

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

    private static readonly Caller UnknownKey = Caller.Refused(
        "the token is not signed with a key that this node has from its issuer; sign in again, or ask an administrator whether "
            + "`regatta status` reports a problem with the issuer");

    private static readonly Caller OtherClient = Caller.Refused("the token was issued for a client other than access.oidc-client-id");
    private static readonly Caller Malformed = Caller.Refused("the token is not a valid JWT; check that it was copied completely");

    private readonly JsonWebTokenHandler _handler = new();
    private readonly ConcurrentDictionary<string, Verified> _cache = new(StringComparer.Ordinal);
    private int _overflows;

    /// <summary>Whether a token has the three parts of a signed JWT. Regatta's own tokens have no dots.</summary>
    public static bool IsJwt(string token) => token.AsSpan().Count('.') == 2;

    /// <summary>Returns the settings that a client needs to get an ID token from the issuer.</summary>
    public SignInInfo Describe() => new() { Issuer = options.Issuer, ClientId = options.ClientId, Browser = keys.Current?.Stored.Browser };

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
        if (_cache.TryGetValue(token, out Verified? known) && Holds(known))
            return known.Caller;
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

    private static Caller Refusal(Exception cause) => cause switch
    {
        SecurityTokenInvalidLifetimeException => Caller.Refused("the token has expired, or is not valid yet; sign in again"),
        SecurityTokenInvalidAudienceException => OtherClient,
        SecurityTokenInvalidIssuerException => Caller.Refused("the token comes from an issuer other than access.oidc-issuer"),
        ArgumentException => Malformed,
        _ => UnknownKey,
    };

    private static IEnumerable<string> Values(JsonWebToken token, string claim) =>
        token.Claims.Where(one => one.Type == claim && one.Value.Length > 0).Select(static one => one.Value);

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
                : Values(token, "azp").Any(client => client != options.ClientId) ? OtherClient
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
            return Caller.Refused($"the token must have one claim '{options.NameClaim}' with the user's name (access.oidc-name-claim)");
        // Require a verified email address, because many issuers let users enter any address.
        if (options.NameClaim == "email" && !Values(token, "email_verified").Contains("true", StringComparer.OrdinalIgnoreCase))
            return Caller.Refused("the issuer has not verified your email address: the token's claim 'email_verified' must be true");
        return Caller.OfIssuer(name, Values(token, options.GroupsClaim));
    }

    private bool Holds(Verified token) => ReferenceEquals(token.Keys, keys.Current) && token.Expiry > time.GetUtcNow().UtcDateTime;

    private TokenValidationParameters Requirements(PublishedKeys published)
    {
        DateTime now = time.GetUtcNow().UtcDateTime;
        return new TokenValidationParameters
        {
            IssuerSigningKeys = published.Keys,
            ValidAlgorithms = Algorithms,
            ValidAudience = options.ClientId,
            IgnoreTrailingSlashWhenValidatingAudience = false,
            ValidIssuer = options.Issuer,
            LifetimeValidator = (start, end, _, _) => end > now && !(start > now + ClockSkew),
        };
    }

    /// <summary>A cache entry for a verified token: its user, its expiry time, and the issuer's keys that were used to verify it.</summary>
    private sealed record Verified(Caller Caller, DateTime Expiry, PublishedKeys Keys);
}
