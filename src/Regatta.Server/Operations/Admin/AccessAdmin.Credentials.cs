using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using CreateTokenResponse = Regatta.Protocol.V1Ext.CreateTokenResponse;

namespace Regatta.Server.Operations.Admin;

// Creates and deletes tokens, and revokes the keys of certificates. See docs/design/security.md#expiry-and-revocation.
internal sealed partial class AccessAdmin
{
    // How many of an owner's expired tokens stay. They are not all deleted, because a wrong clock makes valid tokens look expired.
    private const int MaxExpiredTokensKept = 16;

    private static readonly TimeSpan MaxTokenTtl = TimeSpan.FromDays(3650);

    private static readonly ServerError NoTokensError = ServerError.NotFound("that identity has no tokens to delete");

    private static readonly ServerError OnlyTokenInUseError = ServerError.NotFound(
        "nothing was deleted: that identity's only token is the one that you are using; to delete it, use another credential");

    private static readonly ServerError InvalidOwnerName = ServerError.Invalid(
        $"the name of a token's owner must not be empty, contain control characters or begin with '{AccessRule.GroupPrefix}'");

    /// <param name="ttlMs">How long the token is valid, or 0 for a permanent token.</param>
    public async Task<CreateTokenResponse> CreateTokenAsync(Call call, string identity, ulong ttlMs)
    {
        access.AuthorizeAccessChange(call, identity);
        if (identity.Length == 0 || identity.Any(char.IsControl) || identity.StartsWith(AccessRule.GroupPrefix, StringComparison.Ordinal))
            throw InvalidOwnerName.ToException();
        if (OidcIdentityNames.IsReserved(identity))
            throw ServerError.Invalid(
                "cannot create a token for this name: names that begin with 'oidc:' or 'oidc.ISSUER:' "
                    + "are reserved for sign-in through an identity provider; choose another name").ToException();
        if (ttlMs > MaxTokenTtl.TotalMilliseconds)
            throw ServerError.Invalid($"ttl must be at most {MaxTokenTtl.Days} days").ToException();
        DateTimeOffset now = time.GetUtcNow();
        DateTimeOffset? expires = ttlMs == 0 ? null : now.AddMilliseconds(ttlMs);
        access.ThrowIfOutlivesCaller(call, expires, expires is null ? "a token without --ttl" : "a token with this --ttl");
        call.AuditDetail = expires is null ? null : $"expires at {expires:u}";
        string token = StoredToken.Generate();
        byte[] key = AccessRecords.TokenKey(StoredToken.FormatId(AccessRecords.HashToken(token), expires));
        await writer.ChangeAsync(
            policy =>
            [
                new TxnOp.Put(key, AccessRecords.EncodeToken(identity, now), WantPrevious: false),
                .. policy.TokensByHash.Values.Where(old => old.Owner.Name == identity && old.ExpiresAt <= now)
                    .OrderByDescending(static old => old.ExpiresAt).Skip(MaxExpiredTokensKept).Select(DeleteTokenOp),
            ],
            call);
        return new CreateTokenResponse { Token = token, ExpiryMs = expires?.ToUnixTimeMilliseconds() ?? 0 };
    }

    public Task<long> DeleteTokensAsync(Call call, string identity)
    {
        access.AuthorizeAccessChange(call, identity);
        return writer.ChangeAsync(CreateOps, call);

        TxnOp[] CreateOps(AccessPolicy policy)
        {
            TxnOp[] deletions = DeleteTokenOps(policy, owner => owner == identity, call);
            if (deletions.Length > 0)
                return deletions;
            bool hasToken = policy.OwnersByTokenId.Any(token => token.Value == identity);
            throw (hasToken ? OnlyTokenInUseError : NoTokensError).ToException();
        }
    }

    /// <param name="id">A <see cref="StoredToken.PublicId"/>.</param>
    public Task<long> DeleteTokenAsync(Call call, string id)
    {
        access.AuthorizeAccessChange(call, $"the token {id.Abbreviate()}");
        return writer.ChangeAsync(CreateOps, call);

        TxnOp[] CreateOps(AccessPolicy policy)
        {
            StoredToken token = policy.TokensByHash.Values.FirstOrDefault(stored => stored.PublicId == id)
                ?? throw ServerError.NotFound("no token has that id; `regatta access list --credentials` shows all").ToException();
            if (call.BearerToken is { } own && AccessRecords.HashToken(own) == token.Hash)
                throw ServerError.FailedPrecondition("you are using that token; to delete it, use another credential").ToException();
            return [DeleteTokenOp(token)];
        }
    }

    /// <summary>Revokes every certificate with the given public key, for good. Idempotent.</summary>
    public Task<long> RevokeKeyAsync(Call call, string keyHash)
    {
        string hash = keyHash.ToLowerInvariant();
        access.AuthorizeAccessChange(call, RevokedKeyStore.IsHash(hash) ? $"the key {hash}" : "a malformed key");
        if (!RevokedKeyStore.IsHash(hash))
            throw ServerError.Invalid("key_hash must be the SHA-256 of a public key, as 64 hexadecimal digits").ToException();
        return writer.ChangeAsync(CreateOps, call);

        TxnOp[] CreateOps(AccessPolicy policy)
        {
            if (policy.IsUnrestricted)
                throw ServerError.FailedPrecondition(
                    "revoking a key needs access rules: run `regatta access grant YOU '*' admin` first").ToException();
            return policy.RevokedKeyHashes.Contains(hash) ? [] : [AccessRecords.RevokeKeyOp(hash)];
        }
    }

    /// <summary>Spares the token that the caller is using, so that an administrator can delete old tokens with a new one.</summary>
    private static TxnOp[] DeleteTokenOps(AccessPolicy policy, Func<string, bool> matchesOwner, Call call)
    {
        string? callerHash = call.BearerToken is { } token ? AccessRecords.HashToken(token) : null;
        return [.. policy.OwnersByTokenId.Select(StoredToken.Parse)
            .Where(token => token.Hash != callerHash && matchesOwner(token.Owner.Name)).Select(DeleteTokenOp)];
    }

    private static TxnOp DeleteTokenOp(StoredToken token) => TableCatalogue.Delete(AccessRecords.TokenKey(token.Id));
}
