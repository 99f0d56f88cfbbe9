using System.Collections.Concurrent;
using System.Collections.Immutable;
using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Logging;
using Microsoft.IdentityModel.JsonWebTokens;
using Microsoft.IdentityModel.Tokens;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Server.Access;

/// <summary>
/// Identifies clients by the signed tokens (JWT) of an identity provider: the claim <c>sub</c> is the name, <c>groups</c> are the groups.
/// Thread-safe.
/// </summary>
internal sealed partial class WebTokens
{
    private const string GroupsClaim = "groups";

    /// <summary>Checking a signature takes longer than a read.</summary>
    private const int MostRemembered = 10_000;

    // Clocks of other machines may be ahead.
    private static readonly TimeSpan ClockSkew = TimeSpan.FromMinutes(1);

    // No symmetric ones: who could check a token could make one.
    private static readonly string[] Algorithms = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512"];

    private readonly JsonWebTokenHandler _handler = new();
    private readonly JwtOptions _options;
    private readonly TimeProvider _time;
    private readonly ILogger _logger;
    private readonly ReloadedFiles<Keys> _keys;

    /// <exception cref="CertificateException">The file with the keys cannot be used.</exception>
    public WebTokens(JwtOptions options, TimeProvider time, ILogger<WebTokens> logger)
    {
        (_options, _time, _logger) = (options, time, logger);
        _keys = new ReloadedFiles<Keys>(
            [options.KeysFile], Load, _ => LogRenewed(options.KeysFile), refused => LogRefused(refused.Message), time);
    }

    /// <summary>Returns whom a token names, or <see cref="Caller.Refused"/>.</summary>
    [SuppressMessage("Usage", "VSTHRD002", Justification = "All keys are in memory: the task has completed.")]
    public Caller Read(string token)
    {
        Keys keys = _keys.Current;
        DateTime now = _time.GetUtcNow().UtcDateTime;
        if (keys.Verified.TryGetValue(token, out Verified? known) && known.End > now)
            return known.Caller;
        TokenValidationResult result = _handler.ValidateTokenAsync(token, keys.Parameters).GetAwaiter().GetResult();
        if (!result.IsValid)
            return Caller.Refused(Describe(result.Exception));
        JsonWebToken verified = (JsonWebToken)result.SecurityToken;
        if (verified.Subject is not { Length: > 0 } name)
            return Caller.Refused("the token names nobody: it has no claim 'sub'");
        Caller caller = Caller.Of(
            name, [.. verified.Claims.Where(static claim => claim.Type == GroupsClaim).Select(static claim => claim.Value)]);
        if (keys.Verified.Count >= MostRemembered)
            keys.Verified.Clear();
        keys.Verified[token] = new Verified(caller, verified.ValidTo);
        return caller;
    }

    private static string Describe(Exception cause) => cause switch
    {
        SecurityTokenInvalidLifetimeException => "the token has expired, or is not valid yet",
        SecurityTokenInvalidAudienceException => "the token was issued for another service (access.jwt-audience)",
        SecurityTokenInvalidIssuerException => "the token is of another issuer (access.jwt-issuer)",
        SecurityTokenMalformedException or ArgumentException => "the token is unknown to this site: it may have been deleted",
        _ => "the token is not signed with a key in access.jwks-file",
    };

    private Keys Load()
    {
        try
        {
            JsonWebKeySet set = new(File.ReadAllText(_options.KeysFile));
            ImmutableArray<SecurityKey> keys = [.. set.GetSigningKeys()];
            if (keys.IsEmpty)
                throw new CertificateException($"access.jwks-file '{_options.KeysFile}' has no keys for signatures");
            return new Keys(new TokenValidationParameters
            {
                IssuerSigningKeys = keys,
                ValidAlgorithms = Algorithms,
                ValidAudience = _options.Audience,
                ValidIssuer = _options.Issuer,
                ValidateIssuer = _options.Issuer.Length > 0,
                LifetimeValidator = (start, end, _, _) => IsCurrent(start, end),
            });
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException or ArgumentException or System.Text.Json.JsonException)
        {
            throw new CertificateException($"access.jwks-file '{_options.KeysFile}' cannot be read as a JSON Web Key Set: {e.Message}", e);
        }
    }

    private bool IsCurrent(DateTime? start, DateTime? end)
    {
        DateTime now = _time.GetUtcNow().UtcDateTime;
        return end > now && !(start > now + ClockSkew);
    }

    [LoggerMessage(LogLevel.Information, "Keys for tokens were read again from {File}")]
    private partial void LogRenewed(string file);

    [LoggerMessage(LogLevel.Error, "Changed keys for tokens are not used, and the former ones stay: {Reason}")]
    private partial void LogRefused(string reason);

    /// <summary>The identity provider's public keys, and a cache of the tokens that were verified with them.</summary>
    private sealed record Keys(TokenValidationParameters Parameters)
    {
        public ConcurrentDictionary<string, Verified> Verified { get; } = new(StringComparer.Ordinal);
    }

    /// <summary>A cached result of verifying a token: whom it identifies, and when it expires.</summary>
    private sealed record Verified(Caller Caller, DateTime End);
}
