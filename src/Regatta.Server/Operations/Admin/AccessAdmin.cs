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
    private const string ReregistrationNote =
        "the nodes of this rule that version 1.0.0-rc.1 has registered are unlisted until they reach the leader site again";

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
                TxnOp[] unlisted = UnregisterUncheckedOps(policy, rule);
                notes = [.. DescribeFollowerGrants(followerRules)];
                if (unlisted.Length > 0)
                    notes = [.. notes, ReregistrationNote];
                // When adding the first rule, delete the existing tokens. While there were no rules, anybody could create a token for any
                // name.
                TxnOp[] deletions = policy.IsUnrestricted ? DeleteTokenOps(policy, static _ => true, call) : [];
                return [AccessRecords.PutOp(rule), .. deletions, .. unlisted, .. followerRules.Select(AccessRecords.PutOp)];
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

    /// <summary>
    /// Deletes the unchecked node records to which the rule would give the right <c>promote</c>. A relay may have invented them. Real
    /// nodes register again.
    /// </summary>
    private TxnOp[] UnregisterUncheckedOps(AccessPolicy policy, AccessRule rule)
    {
        if (policy.IsUnrestricted || !rule.Rights.HasFlag(AccessRights.Promote))
            return [];
        return [.. catalogue.AllSiteNodes()
            .Where(node => node is { IsChecked: false, Who: not null } && node.Site != leadership.SiteId)
            .Where(node => rule.AppliesTo(node.ProvenIdentity) && !policy.Grants(node.ProvenIdentity, AccessRights.Promote))
            .Select(static node => TableCatalogue.Delete(CatalogueKeys.SiteNodeKey(node.Site, node.NodeId)))];
    }

    private static bool HasSameScope(AccessRule rule, AccessRule other) =>
        (rule.Principal, rule.TablePattern, rule.KeyPrefix) == (other.Principal, other.TablePattern, other.KeyPrefix);
}
