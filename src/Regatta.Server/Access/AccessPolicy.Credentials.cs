using System.Collections.Frozen;
using System.Collections.Immutable;
using Regatta.Server.Calls;

namespace Regatta.Server.Access;

// Tokens that expire, and revoked keys. See docs/design/security.md#expiry-and-revocation.
internal sealed partial record AccessPolicy
{
    private static readonly TimeSpan TokenExpiryWarningPeriod = TimeSpan.FromDays(7);

    public FrozenDictionary<string, StoredToken> TokensByHash { get; } =
        OwnersByTokenId.Select(StoredToken.Parse).DistinctBy(static token => token.Hash).ToFrozenDictionary(static token => token.Hash);

    public IReadOnlyDictionary<string, DateTimeOffset> CreationTimesByTokenId { get; init; } =
        FrozenDictionary<string, DateTimeOffset>.Empty;

    /// <summary>The hashes of the revoked keys. Empty while there are no rules.</summary>
    public ImmutableHashSet<string> RevokedKeyHashes { get; init; } = [];

    public ServerError? CheckKeyRevocation(Caller caller)
    {
        if (RevokedKeyHashes.IsEmpty || caller.KeyHash is not { } key)
            return null;
        if (!RevokedKeyHashes.Contains(key))
            return null;
        return new(ErrorKind.PermissionDenied, $"the certificate of {caller} has a revoked key; use a certificate with a new key");
    }

    /// <summary>Returns the tokens that will expire without a successor: each owner's last one. The earliest comes first.</summary>
    public IEnumerable<StoredToken> LastTokens(DateTimeOffset now) => TokensByHash.Values
        .GroupBy(static token => token.Owner.Name)
        .Select(static tokens => tokens.MaxBy(static token => token.ExpiresAt ?? DateTimeOffset.MaxValue)!)
        .Where(token => token.ExpiresAt > now)
        .OrderBy(static token => token.ExpiresAt);

    /// <summary>Returns those of <see cref="LastTokens"/> that expire within a week, as in the alert RegattaTokenExpires.</summary>
    public IEnumerable<StoredToken> ExpiringTokens(DateTimeOffset now) =>
        LastTokens(now).TakeWhile(token => token.ExpiresAt - now < TokenExpiryWarningPeriod);

    public IEnumerable<StoredToken> PermanentAdminTokens() =>
        TokensByHash.Values.Where(token => token.ExpiresAt is null && IsFullAdmin(token.Owner));
}
