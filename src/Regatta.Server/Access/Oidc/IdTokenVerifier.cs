using System.Collections.Concurrent;
using System.Diagnostics.CodeAnalysis;
using Microsoft.IdentityModel.JsonWebTokens;
using Microsoft.IdentityModel.Tokens;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Options;
using static Regatta.Server.Access.Oidc.TokenClaims;

namespace Regatta.Server.Access.Oidc;

/// <summary>Identifies clients by the ID tokens of an OpenID Connect issuer (docs/design/security.md#sign-in). Thread-safe.</summary>
internal sealed class IdTokenVerifier(OidcOptions options, IssuerKeyCache keys, TimeProvider time)
{
    /// <summary>The memory of a cache entry, without its token and the caller's groups.</summary>
    private const int EntryOverheadBytes = 256;

    /// <summary>How far the issuer's clock may run ahead of ours before its new tokens are rejected as not yet valid.</summary>
    private static readonly TimeSpan MaxClockSkew = TimeSpan.FromMinutes(1);

    // No symmetric algorithms: anyone who can verify such a token can also forge one.
    private static readonly string[] AllowedAlgorithms = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512"];

    public static readonly Caller UnknownKeyRefusal = Caller.Refused(
        "the token is not signed with a key that this node has from its issuer; sign in again, or ask an administrator whether "
            + "`regatta status` reports a problem with the issuer");

    public static readonly Caller UnknownIssuerRefusal =
        Caller.Refused("the token comes from an issuer other than access.oidc-issuer and access.oidc-issuers");

    public static readonly Caller MalformedTokenRefusal =
        Caller.Refused("the token is not a valid JWT; check that it was copied completely");

    private readonly Caller _wrongAudienceRefusal =
        Caller.Refused($"the token was issued for a client other than {options.OptionName("client-id")}");
    private readonly string[] _clientIds = options.ConsoleClientId is "" ? [options.ClientId] : [options.ClientId, options.ConsoleClientId];
    private readonly string[] _issuerUrls = GetIssuerUrls(options.Issuer);
    private readonly JsonWebTokenHandler _handler = new();
    private readonly ConcurrentDictionary<string, VerifiedToken> _cache = new(StringComparer.Ordinal);
    private long _cacheBytes;
    private int _cacheOverflowed;

    /// <summary>
    /// The memory for verified tokens. They are cached because verifying a signature takes longer than serving a read. While the cache is
    /// full, open streams are also authorized again at every <see cref="EvictInvalidatedTokens"/>.
    /// </summary>
    public long MaxCacheBytes { get; init; } = Math.Min(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 16, 128 << 20);

    /// <summary>Whether a token has the three parts of a signed JWT. Regatta's own tokens have no dots.</summary>
    public static bool IsJwt(string token) => token.AsSpan().Count('.') == 2;

    public SignInInfo GetSignInInfo()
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
                ClientId = _clientIds[^1],
                PublicSecret = options.ConsoleClientId is "" ? options.PublicSecret : options.ConsolePublicSecret,
            };
        }

        return info;
    }

    public bool IsIssuerUrl(string url) => _issuerUrls.Contains(url);

    public Caller? FindCached(string token) =>
        _cache.TryGetValue(token, out VerifiedToken? cached) && IsStillValid(cached) ? cached.Caller : null;

    /// <summary>
    /// Refreshes the issuer's keys if the token was signed with an unknown key, because the issuer might have just rotated them. Never
    /// throws.
    /// </summary>
    public Task RefreshKeysIfNeededAsync(string token) =>
        IsJwt(token) && ReferenceEquals(Verify(token), UnknownKeyRefusal) ? keys.RefreshAsync() : Task.CompletedTask;

    /// <summary>
    /// Verifies a token and returns its user, or a <see cref="Caller.Refused"/> caller if the token is invalid. Does no I/O.
    /// </summary>
    [SuppressMessage("Usage", "VSTHRD002", Justification = "All keys are in memory: the task has completed.")]
    public Caller Verify(string token)
    {
        if (FindCached(token) is { } cached)
            return cached;
        if (keys.Current is not { } published)
            return UnknownKeyRefusal;
        TokenValidationResult result = _handler.ValidateTokenAsync(token, CreateValidationParameters(published)).GetAwaiter().GetResult();
        if (!result.IsValid)
            return ToRefusedCaller(result.Exception);
        JsonWebToken jwt = (JsonWebToken)result.SecurityToken;
        Caller caller = Identify(jwt) with { ExpiresAt = new DateTimeOffset(jwt.ValidTo, TimeSpan.Zero) };
        long bytes = EstimateBytes(token, caller);
        if (Interlocked.Add(ref _cacheBytes, bytes) <= MaxCacheBytes)
            _cache[token] = new VerifiedToken(caller, jwt.ValidTo, published, bytes);
        else
            Volatile.Write(ref _cacheOverflowed, 1);
        return caller;
    }

    /// <summary>Evicts cached tokens that have expired or were verified before the issuer's keys changed.</summary>
    /// <returns>
    /// True if a token that <see cref="Verify"/> accepted earlier might now be invalid. Open streams must then be authorized again.
    /// </returns>
    public bool EvictInvalidatedTokens()
    {
        bool hasEvicted = false;
        long keptBytes = 0;
        foreach (KeyValuePair<string, VerifiedToken> entry in _cache)
        {
            if (IsStillValid(entry.Value))
                keptBytes += entry.Value.Bytes;
            else
                hasEvicted |= _cache.TryRemove(entry);
        }

        // This can miss a token that was added meanwhile. The next pass counts it.
        Volatile.Write(ref _cacheBytes, keptBytes);
        bool hasOverflowed = Interlocked.Exchange(ref _cacheOverflowed, 0) != 0;
        return hasEvicted || hasOverflowed;
    }

    private static long EstimateBytes(string token, Caller caller)
    {
        const int StringOverheadBytes = 32;
        long groupBytes = caller.Groups.Sum(static group => StringOverheadBytes + (2L * group.Length));
        return EntryOverheadBytes + (2L * (token.Length + caller.Name.Length)) + groupBytes;
    }

    private Caller ToRefusedCaller(Exception cause) => cause switch
    {
        SecurityTokenInvalidLifetimeException => Caller.Refused("the token has expired, or is not valid yet; sign in again"),
        SecurityTokenInvalidAudienceException => _wrongAudienceRefusal,
        SecurityTokenInvalidIssuerException => UnknownIssuerRefusal,
        ArgumentException => MalformedTokenRefusal,
        _ => UnknownKeyRefusal,
    };

    /// <summary>
    /// Distinguishes ID tokens from access and logout tokens, which the issuer signs with the same keys. Also rejects tokens with a
    /// <c>crit</c> header, which we do not support and must not ignore (RFC 7515).
    /// </summary>
    private static bool IsIdToken(JsonWebToken token) => (token.Typ is "" || token.Typ.Equals("JWT", StringComparison.OrdinalIgnoreCase))
        && !token.TryGetHeaderValue("crit", out object _) && !ClaimValues(token, "events").Any();

    private Caller Identify(JsonWebToken token)
    {
        try
        {
            if (!IsIdToken(token))
                return Caller.Refused("the token is not an ID token; send the issuer's id_token");
            // Anyone can create a service account and choose its tokens' audience. So it counts only at a named issuer, whose users need
            // a rule of their own.
            bool isServiceAccount = IsOfGoogleServiceAccount(token);
            if (isServiceAccount && options.Name.Length == 0)
                return Caller.Refused("the token is of a Google service account; name Google in access.oidc-issuers to accept those");
            if (!isServiceAccount && ClaimValues(token, "azp").Except(_clientIds).Any())
                return _wrongAudienceRefusal;
            return ReadIdentity(token);
        }
        catch (InvalidOperationException)
        {
            // The library decodes claims only when they are read, and throws if one is not valid Unicode.
            return MalformedTokenRefusal;
        }
    }

    private Caller ReadIdentity(JsonWebToken token)
    {
        if (ClaimValues(token, options.NameClaim).ToArray() is not [string name])
            return Caller.Refused(
                $"the token must have one claim '{options.NameClaim}' with the name ({options.OptionName("name-claim")})");
        if (options.NameClaim == "email" && ValidateEmail(token, name) is { } error)
            return Caller.Refused(error);
        return Caller.FromIdToken(OidcIdentityNames.PrefixOf(options.Name), name, ClaimValues(token, options.GroupsClaim));
    }

    private bool IsStillValid(VerifiedToken token) => ReferenceEquals(token.Keys, keys.Current)
        && token.ExpiresAt > time.GetUtcNow().UtcDateTime;

    private TokenValidationParameters CreateValidationParameters(IssuerSigningKeys published)
    {
        DateTime now = time.GetUtcNow().UtcDateTime;
        return new TokenValidationParameters
        {
            IssuerSigningKeys = published.Keys,
            ValidAlgorithms = AllowedAlgorithms,
            ValidAudiences = _clientIds,
            IgnoreTrailingSlashWhenValidatingAudience = false,
            ValidIssuers = _issuerUrls,
            LifetimeValidator = (start, end, _, _) => end > now && !(start > now + MaxClockSkew),
        };
    }

    private sealed record VerifiedToken(Caller Caller, DateTime ExpiresAt, IssuerSigningKeys Keys, long Bytes);
}
