using System.Buffers.Text;
using System.Security.Cryptography;
using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using CreateTokenResponse = Regatta.Protocol.V1Ext.CreateTokenResponse;

namespace Regatta.Server.Operations.Admin;

// Creates and deletes tokens, and revokes the keys of certificates. See docs/design/decisions/0084.
internal sealed partial class AccessAdmin
{
    private const int TokenBytes = 32;

    // How many of an owner's expired tokens stay. They are not all deleted, because a wrong clock makes valid tokens look expired.
    private const int ExpiredTokensKept = 16;

    private static readonly TimeSpan MaxTtl = TimeSpan.FromDays(3650);

    private static readonly ServerError NoTokens = ServerError.NotFound("that identity has no tokens to delete");

    private static readonly ServerError OnlyOwnToken = ServerError.NotFound(
        "nothing was deleted: that identity's only token is the one that you are using; to delete it, use another credential");

    private static readonly ServerError NoName = ServerError.Invalid(
        $"the name of a token's owner must not be empty, contain control characters or begin with '{AccessRule.GroupPrefix}'");

    /// <param name="ttlMs">How long the token is valid, or 0 for a permanent token.</param>
    public async Task<CreateTokenResponse> CreateTokenAsync(Call call, string who, ulong ttlMs)
    {
        access.AuthorizeAccessChange(call, who);
        if (who.Length == 0 || who.Any(char.IsControl) || who.StartsWith(AccessRule.GroupPrefix, StringComparison.Ordinal))
            throw NoName.ToException();
        if (SignInNames.IsReserved(who))
            throw ServerError.Invalid(
                "cannot create a token for this name: names that begin with 'oidc:' or 'oidc.ISSUER:' "
                    + "are reserved for sign-in through an identity provider; choose another name").ToException();
        if (ttlMs > MaxTtl.TotalMilliseconds)
            throw ServerError.Invalid($"ttl must be at most {MaxTtl.Days} days").ToException();
        DateTimeOffset now = time.GetUtcNow();
        DateTimeOffset? expires = ttlMs == 0 ? null : now.AddMilliseconds(ttlMs);
        access.ThrowIfOutlivesCaller(call, expires, expires is null ? "a token without --ttl" : "a token with this --ttl");
        call.AuditDetail = expires is null ? null : $"expires at {expires:u}";
        string token = Base64Url.EncodeToString(RandomNumberGenerator.GetBytes(TokenBytes));
        byte[] key = AccessRecords.KeyOfToken(StoredToken.IdOf(AccessRecords.HashOf(token), expires));
        await writer.ChangeAsync(
            policy =>
            [
                new TxnOp.Put(key, AccessRecords.EncodeToken(who, now), WantPrevious: false),
                .. policy.TokensByHash.Values.Where(old => old.Owner.Name == who && old.Expires <= now)
                    .OrderByDescending(static old => old.Expires).Skip(ExpiredTokensKept).Select(Deletion),
            ],
            call);
        return new CreateTokenResponse { Token = token, ExpiryMs = expires?.ToUnixTimeMilliseconds() ?? 0 };
    }

    public Task<long> DeleteTokensAsync(Call call, string who)
    {
        access.AuthorizeAccessChange(call, who);
        return writer.ChangeAsync(
            policy => Deletions(policy, owner => owner == who, call) is { Length: > 0 } deletions
                ? deletions
                : throw (policy.Tokens.Any(token => token.Value == who) ? OnlyOwnToken : NoTokens).ToException(),
            call);
    }

    /// <summary>Revokes every certificate with the given public key, for good. Idempotent.</summary>
    public Task<long> RevokeKeyAsync(Call call, string keyHash)
    {
        string hash = keyHash.ToLowerInvariant();
        access.AuthorizeAccessChange(call, RevokedKeys.IsHash(hash) ? $"the key {hash}" : "a malformed key");
        if (!RevokedKeys.IsHash(hash))
            throw ServerError.Invalid("key_hash must be the SHA-256 of a public key, as 64 hexadecimal digits").ToException();
        return writer.ChangeAsync(
            policy => policy.IsOpen
                ? throw ServerError.Precondition(
                    "revoking a key needs access rules: run `regatta access grant YOU '*' admin` first").ToException()
                : policy.RevokedKeys.Contains(hash) ? [] : [AccessRecords.RevokeKey(hash)],
            call);
    }

    /// <summary>
    /// Returns operations that delete the matching tokens, except the one that the caller is using. An administrator can therefore use a
    /// new token to delete their old ones.
    /// </summary>
    private static TxnOp[] Deletions(AccessPolicy policy, Func<string, bool> isOf, Call call)
    {
        string? carried = call.BearerToken is { } token ? AccessRecords.HashOf(token) : null;
        return [.. policy.Tokens.Select(StoredToken.Parse)
            .Where(token => token.Hash != carried && isOf(token.Owner.Name)).Select(Deletion)];
    }

    private static TxnOp Deletion(StoredToken token) => TableCatalogue.Delete(AccessRecords.KeyOfToken(token.Id));
}
