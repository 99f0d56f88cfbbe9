using System.Collections.Immutable;
using Microsoft.IdentityModel.JsonWebTokens;
using Microsoft.IdentityModel.Tokens;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Server.Access.Oidc;

/// <summary>
/// Passes each ID token to the issuer that it names (docs/design/security.md#sign-in). Issuers share neither keys nor a cache. Thread-safe.
/// </summary>
internal sealed class OidcIssuerRegistry
{
    private readonly IdTokenVerifier[] _verifiers;
    private readonly IdTokenVerifier? _signInVerifier;

    public OidcIssuerRegistry(OidcOptions[] options, Func<OidcOptions, IssuerKeyCache> createKeys, TimeProvider time)
    {
        KeyCaches = [.. options.Select(createKeys)];
        _verifiers = [.. options.Zip(KeyCaches, (issuer, keys) => new IdTokenVerifier(issuer, keys, time))];
        _signInVerifier = _verifiers.Where((_, index) => options[index].Name.Length == 0).FirstOrDefault();
    }

    /// <summary>The keys of each issuer, in the order of the options.</summary>
    public ImmutableArray<IssuerKeyCache> KeyCaches { get; }

    /// <summary>Returns the settings that people need to sign in. They do not reveal the named issuers.</summary>
    public SignInInfo GetSignInInfo() => _signInVerifier?.GetSignInInfo() ?? new();

    /// <inheritdoc cref="IdTokenVerifier.RefreshKeysIfNeededAsync"/>
    public Task RefreshKeysIfNeededAsync(string token) =>
        !IdTokenVerifier.IsJwt(token) || Verify(token).IsAuthenticated ? Task.CompletedTask : Task.WhenAll(StartKeyRefreshes(token));

    /// <inheritdoc cref="IdTokenVerifier.Verify"/>
    public Caller Verify(string token)
    {
        foreach (IdTokenVerifier issuer in _verifiers)
        {
            if (issuer.FindCached(token) is { IsAuthenticated: true } cached)
                return cached;
        }

        if (ReadIssuerUrl(token) is not { } url)
            return IdTokenVerifier.MalformedTokenRefusal;
        // Several can have this URL: Kubernetes clusters often keep the default one, and differ only in their keys.
        Caller? refusal = null;
        foreach (IdTokenVerifier issuer in _verifiers)
        {
            Caller? caller = issuer.IsIssuerUrl(url) ? issuer.Verify(token) : null;
            if (caller is { IsAuthenticated: true })
                return caller;
            if (refusal is null || ReferenceEquals(refusal, IdTokenVerifier.UnknownKeyRefusal))
                refusal = caller ?? refusal;
        }

        return refusal ?? IdTokenVerifier.UnknownIssuerRefusal;
    }

    /// <inheritdoc cref="IdTokenVerifier.EvictInvalidatedTokens"/>
    public bool EvictExpired() => _verifiers.Aggregate(false, static (anyEvicted, issuer) => issuer.EvictInvalidatedTokens() || anyEvicted);

    /// <summary>Reads the <c>iss</c> claim without verifying it. Returns null if the token is malformed.</summary>
    private static string? ReadIssuerUrl(string token)
    {
        try
        {
            return token.Length > TokenValidationParameters.DefaultMaximumTokenSizeInBytes ? null : new JsonWebToken(token).Issuer;
        }
        catch (Exception e) when (e is ArgumentException or FormatException or InvalidOperationException)
        {
            return null;
        }
    }

    private IEnumerable<Task> StartKeyRefreshes(string token)
    {
        if (ReadIssuerUrl(token) is not { } url)
            return [];
        return _verifiers.Where(issuer => issuer.IsIssuerUrl(url)).Select(issuer => issuer.RefreshKeysIfNeededAsync(token));
    }
}
