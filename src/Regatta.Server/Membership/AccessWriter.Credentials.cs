using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Calls;
using Regatta.Server.Leadership;

namespace Regatta.Server.Membership;

internal sealed partial class AccessWriter
{
    /// <summary>Refuses a change that could leave no administrator with a lasting credential, or that would cut this node off.</summary>
    private void ThrowIfLockoutRisk(AccessPolicy before, TxnOp[] changes, Call call)
    {
        AccessPolicy after = AccessRecords.Apply(before, changes);
        // This also stops the second of two administrators who revoke each other's keys at the same time.
        if (after.CheckKeyRevocation(call.Identity) is not null)
            throw ServerError.FailedPrecondition(
                "this change would lock you out, because the key of your own certificate would be revoked; "
                    + "use a certificate with a new key").ToException();
        if (getLocalKeyHashes().Except(before.RevokedKeyHashes).Any(after.RevokedKeyHashes.Contains))
            throw ServerError.FailedPrecondition(
                "this change would revoke the key of the node that you are connected to; "
                    + "first give a new key to every node that uses it").ToException();
        if (call.BearerToken is not { } bearer || after.IsUnrestricted)
            return;

        // The caller remains an administrator. That is enough, unless the caller's token is deleted or expires. A person can renew an
        // ID token, but the job that has one from a named issuer may never run again.
        StoredToken? callerToken = before.TokensByHash.GetValueOrDefault(AccessRecords.HashToken(bearer));
        bool isRenewable = IdTokenVerifier.IsJwt(bearer) && !OidcIdentityNames.IsFromNamedIssuer(access.GetCaller(call).Name);
        bool mayBeTablesToken = before.IsUnrestricted && !IdTokenVerifier.IsJwt(bearer);
        bool lasts = callerToken is null ? isRenewable || mayBeTablesToken : callerToken.ExpiresAt is null;
        if (lasts)
            return;
        if (MayRemoveAdministrator() && after.PermanentAdminTokens().All(IsDeleted))
            throw ServerError.FailedPrecondition(
                "this change could lock all administrators out once your token has expired; "
                    + "use a client certificate or a permanent token").ToException();

        bool IsLimitedAdministrator(Caller site) => before.FindPlacement(site) is null && after.FindPlacement(site) is not null
            && after.IsFullAdmin(site);

        bool IsDeleted(StoredToken token)
        {
            byte[] key = AccessRecords.TokenKey(token.Id);
            return changes.Any(change => change is TxnOp.DeleteRange && change.Keys().Start.Span.SequenceEqual(key));
        }

        bool MayRemoveAdministrator()
        {
            if (before.IsUnrestricted || after.RevokedKeyHashes.Count > before.RevokedKeyHashes.Count)
                return true;
            bool removesAdminRule = before.Rules.Any(
                rule => rule.IsFullAdmin && !after.Rules.Any(kept => kept.IsFullAdmin && kept.Principal == rule.Principal));
            if (removesAdminRule || before.PermanentAdminTokens().Any(IsDeleted))
                return true;
            return after.PlacementsBySitePattern.Keys.Select(Caller.FromSiteName)
                .Concat(catalogue.AllSiteNodes().Select(SitePlacements.IdentityOf)).Any(IsLimitedAdministrator);
        }
    }
}
