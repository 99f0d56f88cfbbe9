using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Membership;
using AccessChanged = Regatta.Protocol.V1Ext.AccessChanged;

namespace Regatta.Server.Operations.Admin;

/// <summary>Refuses any change that would lock the caller out. Changes return the catalogue's revision. Thread-safe.</summary>
internal sealed partial class AccessAdmin(
    TableCatalogue catalogue, AccessWriter writer, Authorizer access, SiteLeadership leadership, CallDeadlinePool deadlines,
    TimeProvider time)
{
    private static readonly ServerError RuleNotFound = ServerError.NotFound(
        "no access rule has exactly this identity or group, table pattern and key prefix; `regatta access list` shows all rules");

    public async Task<AccessChanged> GrantAsync(Call call, AccessRule rule)
    {
        access.AuthorizeAccessChange(call, rule.ToString());
        if (rule.Validate() is { } problem)
            throw ServerError.Invalid(problem).ToException();
        if (rule.Principal == AccessRule.Everybody)
            access.ThrowIfOutlivesCaller(call, expiresAt: null, "a rule for everybody");
        string[] notes = [];
        long revision = await writer.ChangeAsync(
            policy =>
            {
                writer.ThrowIfLockedOut([.. policy.Rules.Where(other => !HasSameScope(other, rule)), rule], call);
                AccessRule[] followerRules = RulesForFollowers(policy, [AccessRecords.PutOp(rule)]);
                notes = [.. DescribeFollowerGrants(followerRules)];
                // When adding the first rule, delete the existing tokens. While there were no rules, anybody could create a token for any
                // name.
                TxnOp[] deletions = policy.IsUnrestricted ? DeleteTokenOps(policy, static _ => true, call) : [];
                return [AccessRecords.PutOp(rule), .. deletions, .. followerRules.Select(AccessRecords.PutOp)];
            },
            call);
        return new AccessChanged { Revision = (ulong)revision, Notes = { notes } };
    }

    public Task<long> RevokeAsync(Call call, AccessRule rule)
    {
        access.AuthorizeAccessChange(call, rule.ToString());
        return writer.ChangeAsync(
            policy =>
            {
                if (!policy.Rules.Any(other => HasSameScope(other, rule)))
                    throw RuleNotFound.ToException();
                writer.ThrowIfLockedOut(policy.Rules.RemoveAll(other => HasSameScope(other, rule)), call);
                return [TableCatalogue.Delete(AccessRecords.RuleKey(rule))];
            },
            call);
    }

    public async Task<AccessPolicy> GetPolicyAsync(Call call)
    {
        access.Authorize(call, RequiredAccess.SiteAdmin);
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.ReadBarrierOrThrowAsync(deadline);
        return writer.ReadPolicy();
    }

    private static bool HasSameScope(AccessRule rule, AccessRule other) =>
        (rule.Principal, rule.TablePattern, rule.KeyPrefix) == (other.Principal, other.TablePattern, other.KeyPrefix);
}
