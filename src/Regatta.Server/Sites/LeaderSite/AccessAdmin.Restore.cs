using System.Collections.Immutable;
using System.Text;
using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using AccessCopy = Regatta.Protocol.V1Ext.AccessCopy;

namespace Regatta.Server.Sites.LeaderSite;

// Installs the rules and tokens of a backup.
internal sealed partial class AccessAdmin
{
    private static readonly ServerError NoAdministrator = ServerError.Precondition(
        "cannot restore the backup, because you are not an administrator under its access rules; nothing was changed. "
            + "Use the certificate or token of an administrator of the site that was backed up, or restore with --without-access-rules");

    /// <summary>Installs rules and tokens in one revision, if the site has no rules.</summary>
    /// <param name="isDryRun">Whether to run only the checks, without changing anything.</param>
    /// <returns>False if the site already has rules, in which case nothing is changed.</returns>
    public async Task<bool> RestoreAsync(Call call, AccessCopy? copy, bool isDryRun)
    {
        access.AuthorizeAccessChange(call, isDryRun ? "the rules of a backup (dry run)" : "the rules of a backup");
        if (copy is not { Rules.Count: > 0 })
            throw ServerError.Invalid("cannot restore access rules, because the backup has no access rules").ToException();
        using (CallDeadline deadline = deadlines.Start(call))
            await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        if (!Policy().IsOpen)
            return false;
        ImmutableArray<AccessRule> rules = [.. copy.Rules.Where(static one => !AccessRecords.IsPlacement(one)).Select(RuleOf)];
        TxnOp[] placements = [.. copy.Rules.Where(AccessRecords.IsPlacement)
            .Select(static one => AccessRecords.Put(AccessRecords.DecodePlacement(Encoding.UTF8.GetBytes(one))))];
        Caller caller = call.BearerToken is { } carried && copy.Tokens.TryGetValue(AccessRecords.HashOf(carried), out string? owner)
            ? new Caller(owner, [])
            : access.CallerOf(call);
        if (AccessPolicy.LockOut(rules, caller) is not null)
            throw NoAdministrator.ToException();
        if (isDryRun)
            return true;

        TxnOp[] puts =
        [
            .. rules.Select(AccessRecords.Put),
            .. placements,
            .. copy.Tokens.Select(token => new TxnOp.Put(
                AccessRecords.KeyOfToken(token.Key), AccessRecords.EncodeToken(token.Value, time.GetUtcNow()), WantPrevious: false)),
        ];
        bool isOpen = false;
        // Delete the existing tokens, because while there were no rules, anybody could create a token for any name.
        await ChangeAsync(policy => (isOpen = policy.IsOpen) ? [.. Deletions(policy, static _ => true, call), .. puts] : [], call);
        return isOpen;
    }

    private static AccessRule RuleOf(string stored)
    {
        try
        {
            AccessRule rule = AccessRecords.DecodeRule(Encoding.UTF8.GetBytes(stored));
            return rule.Problem() is { } problem ? throw new InvalidDataException(problem) : rule;
        }
        catch (InvalidDataException e)
        {
            throw ServerError.Invalid(
                $"cannot restore the backup's access rules, because one is invalid: {e.Message.TrimEnd('.')}; "
                    + "to skip the rules, restore with --without-access-rules").ToException();
        }
    }
}
