using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Calls;

namespace Regatta.Server.Sites.LeaderSite;

internal sealed partial class AccessWriter
{
    /// <summary>Refuses a change that could leave no administrator with a lasting credential, or that would cut this node off.</summary>
    public void ThrowIfCredentialsAreAtRisk(AccessPolicy before, TxnOp[] changes, Call call)
    {
        AccessPolicy after = changes.Aggregate(before, AccessRecords.Apply);
        // This also stops the second of two administrators who revoke each other's keys at the same time.
        if (after.ObjectionToKey(call.Identity) is not null)
            throw ServerError.Precondition(
                "this change would lock you out, because the key of your own certificate would be revoked; "
                    + "use a certificate with a new key").ToException();
        if (ownKeys().Except(before.RevokedKeys).Any(after.RevokedKeys.Contains))
            throw ServerError.Precondition(
                "this change would revoke the key of the node that you are connected to; "
                    + "first give a new key to every node that uses it").ToException();
        if (call.BearerToken is not { } carried || after.IsOpen)
            return;

        // The caller remains an administrator. That is enough, unless the caller's token is deleted or expires. A person can renew an
        // ID token, but the job that has one from a named issuer may never run again.
        StoredToken? own = before.TokensByHash.GetValueOrDefault(AccessRecords.HashOf(carried));
        bool isRenewable = IdTokens.IsJwt(carried) && !SignInNames.IsOfNamedIssuer(access.CallerOf(call).Name);
        if (own is null ? isRenewable || (before.IsOpen && !IdTokens.IsJwt(carried)) : own.Expires is null)
            return;
        bool mayRemoveAdministrator = before.IsOpen || after.RevokedKeys.Count > before.RevokedKeys.Count
            || before.Rules.Any(rule => rule.IsFullAdmin && !after.Rules.Any(kept => kept.IsFullAdmin && kept.Who == rule.Who))
            || before.PermanentAdminTokens().Any(IsDeleted)
            || after.Placements.Keys.Select(Caller.OfSiteName).Concat(catalogue.AllSiteNodes().Select(SitePlacements.IdentityOf))
                .Any(IsLimitedAdministrator);
        if (mayRemoveAdministrator && after.PermanentAdminTokens().All(IsDeleted))
            throw ServerError.Precondition(
                "this change could lock all administrators out once your token has expired; "
                    + "use a client certificate or a permanent token").ToException();

        bool IsLimitedAdministrator(Caller site) => before.LimitOf(site) is null && after.LimitOf(site) is not null
            && after.Rules.Any(rule => rule.IsFullAdmin && rule.Concerns(site));

        bool IsDeleted(StoredToken token) => AccessRecords.KeyOfToken(token.Id) is var key
            && changes.Any(change => change is TxnOp.DeleteRange && change.Keys().Start.Span.SequenceEqual(key));
    }
}
