using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using static Regatta.Server.NameList;
using AccessCopy = Regatta.Protocol.V1Ext.AccessCopy;
using RestoreAccessResponse = Regatta.Protocol.V1Ext.RestoreAccessResponse;

namespace Regatta.Server.Operations.Admin;

// Installs the rules, tokens, table limits and joined sites of a backup. See docs/design/failover.md#restoring-a-backup.
internal sealed partial class AccessAdmin
{
    /// <summary>
    /// Installs all access records of a backup in one revision, unless the site has its own. The first rules of a new site do not count as
    /// its own until somebody changes its access records. Always adds revoked keys.
    /// </summary>
    public async Task<RestoreAccessResponse> RestoreAsync(Call call, AccessCopy? copy, bool isDryRun)
    {
        access.AuthorizeAccessChange(call, isDryRun ? "the rules of a backup (dry run)" : "the rules of a backup");
        if (copy is null or { Rules.Count: 0, Placements.Count: 0, Invitations.Count: 0 })
            throw ServerError.Invalid("cannot restore access rules, because the backup has no access rules").ToException();
        if (copy.Rules.Count == 0)
            access.CheckTablesToken(call);
        RestoredAccessRecords backup = RestoredAccessRecords.Read(copy);
        using (CallDeadline deadline = deadlines.Start(call))
            await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        RestoreAccessResponse response = new();
        if (PlanChanges(writer.ReadPolicy()).Length > 0)
            await writer.ChangeAsync(PlanChanges, call, isDryRun);
        return response;

        TxnOp[] PlanChanges(AccessPolicy policy)
        {
            // A backup without rules adds and removes none. It must not undo later changes when it is restored a second time.
            bool isUnchanged = !catalogue.Group.Reader.Get(AccessRecords.RulesVersionKey, withValue: false).Found;
            bool shouldInstall = (policy.IsUnrestricted && copy.Rules.Count > 0)
                || (isUnchanged && !AccessRecords.ToBackup(policy).Equals(copy));
            TxnOp[] changes = shouldInstall ? [.. RuleChanges(call, copy, backup, policy), .. backup.SiteChanges(policy)] : [];
            response = new() { Installed = shouldInstall, Notes = { backup.GetWarnings(policy, shouldInstall) } };
            // Unlike a first rule, a restore grants nothing to the sites that follow: a revoked site can connect while there are no rules.
            if (RulesForFollowers(policy, changes) is [_, ..] missing)
                response.Notes.Add(
                    $"the backup's rules do not let {FormatNames([.. missing.Select(static rule => rule.Principal)])} follow this site");
            string[] revoked = [.. backup.RevokedKeyHashes.Except(policy.RevokedKeyHashes).Order(StringComparer.Ordinal)];
            response.RevokesKeys = revoked.Length > 0;
            if (response.RevokesKeys)
                response.Notes.Add($"the keys that are revoked in the backup are revoked here too: {FormatNames(revoked)}");
            return [.. changes, .. revoked.Select(AccessRecords.RevokeKeyOp)];
        }
    }

    private static ServerError CallerNotAdministrator(RestoredAccessRecords backup, AccessPolicy policy)
    {
        string names = FormatNames([.. backup.Rules.Where(static rule => rule.IsFullAdmin).Select(static rule => rule.Principal)]);
        string remedy = policy.IsUnrestricted
            ? "Use the certificate or token of an administrator of the site that was backed up"
            : "Create this site again from empty directories, with `regatta site init --data-dir DIR --admin NAME` for one of them";
        return ServerError.FailedPrecondition(
            $"cannot restore the backup, because you are not an administrator under its access rules, which name {names}; "
                + $"nothing was changed. {remedy}, or restore with --without-access-rules");
    }

    private TxnOp[] RuleChanges(Call call, AccessCopy copy, RestoredAccessRecords backup, AccessPolicy policy)
    {
        if (copy.Rules.Count == 0)
            return [];
        StoredToken[] tokens = [.. copy.Tokens.Select(StoredToken.Parse)];
        string? callerHash = call.BearerToken is { } bearer ? AccessRecords.HashToken(bearer) : null;
        Caller caller = tokens.FirstOrDefault(token => token.Hash == callerHash)?.Identify(time) ?? access.GetCaller(call);
        if (AccessPolicy.CheckAdminLockout(backup.Rules, caller) is not null)
            throw CallerNotAdministrator(backup, policy).ToException();
        DateTimeOffset? callerExpiry = access.GetCaller(call).ExpiresAt ?? caller.ExpiresAt;
        if (backup.Rules.Any(static rule => rule.Principal == AccessRule.Everybody))
            Authorizer.ThrowIfOutlives(callerExpiry, expiresAt: null, "the backup's rule for everybody");
        foreach (StoredToken token in tokens)
            Authorizer.ThrowIfOutlives(callerExpiry, token.ExpiresAt, "a token in the backup");
        return
        [
            // Delete the existing tokens, because while there were no rules, anybody could create a token for any name.
            .. DeleteTokenOps(policy, static _ => true, call),
            .. policy.Rules.Where(first => !backup.Rules.Any(rule => HasSameScope(rule, first)))
                .Select(static first => TableCatalogue.Delete(AccessRecords.RuleKey(first))),
            .. backup.Rules.Select(AccessRecords.PutOp),
            .. copy.Tokens.Select(token => new TxnOp.Put(
                AccessRecords.TokenKey(token.Key), AccessRecords.EncodeToken(token.Value, time.GetUtcNow()), WantPrevious: false)),
        ];
    }
}
