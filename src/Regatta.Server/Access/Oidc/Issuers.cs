using System.Collections.Immutable;
using Microsoft.IdentityModel.JsonWebTokens;
using Microsoft.IdentityModel.Tokens;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Server.Access.Oidc;

/// <summary>
/// Passes each ID token to the issuer that it names (docs/design/decisions/0085). Issuers share neither keys nor a cache. Thread-safe.
/// </summary>
internal sealed class Issuers
{
    private readonly IdTokens[] _all;
    private readonly IdTokens? _ofPeople;

    public Issuers(OidcOptions[] options, Func<OidcOptions, IssuerKeys> keysOf, TimeProvider time)
    {
        Keys = [.. options.Select(keysOf)];
        _all = [.. options.Zip(Keys, (one, keys) => new IdTokens(one, keys, time))];
        _ofPeople = _all.Where((_, index) => options[index].Name.Length == 0).FirstOrDefault();
    }

    /// <summary>The keys of each issuer, in the order of the options.</summary>
    public ImmutableArray<IssuerKeys> Keys { get; }

    /// <summary>Returns the settings that people need to sign in. They do not reveal the named issuers.</summary>
    public SignInInfo Describe() => _ofPeople?.Describe() ?? new();

    /// <inheritdoc cref="IdTokens.PrepareAsync"/>
    public Task PrepareAsync(string token) =>
        !IdTokens.IsJwt(token) || Read(token).IsKnown ? Task.CompletedTask : Task.WhenAll(Prepare(token));

    /// <inheritdoc cref="IdTokens.Read"/>
    public Caller Read(string token)
    {
        foreach (IdTokens issuer in _all)
        {
            if (issuer.Cached(token) is { IsKnown: true } known)
                return known;
        }

        if (IssuerOf(token) is not { } url)
            return IdTokens.Malformed;
        // Several can have this URL: Kubernetes clusters often keep the default one, and differ only in their keys.
        Caller? refusal = null;
        foreach (IdTokens issuer in _all)
        {
            Caller? caller = issuer.HasUrl(url) ? issuer.Read(token) : null;
            if (caller is { IsKnown: true })
                return caller;
            if (refusal is null || ReferenceEquals(refusal, IdTokens.UnknownKey))
                refusal = caller ?? refusal;
        }

        return refusal ?? IdTokens.OtherIssuer;
    }

    /// <inheritdoc cref="IdTokens.Sweep"/>
    public bool Sweep() => _all.Aggregate(false, static (found, issuer) => issuer.Sweep() || found);

    /// <summary>Reads the <c>iss</c> claim without verifying it. Returns null if the token is malformed.</summary>
    private static string? IssuerOf(string token)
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

    private IEnumerable<Task> Prepare(string token) =>
        IssuerOf(token) is { } url ? _all.Where(issuer => issuer.HasUrl(url)).Select(issuer => issuer.PrepareAsync(token)) : [];
}
