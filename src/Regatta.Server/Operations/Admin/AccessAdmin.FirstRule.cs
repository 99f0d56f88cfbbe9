using Google.Protobuf;
using Regatta.Core;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Operations.Admin;

// When the first access rule is added, also grants the known follower sites the right to follow. The first rule turns on access control,
// which would otherwise stop their replication. They would then never receive the rule, and would stay open to everybody.
internal sealed partial class AccessAdmin
{
    private static IEnumerable<string> DescribeFollowerGrants(AccessRule[] rules)
    {
        foreach (AccessRule rule in rules)
        {
            string identity = UntrustedText.ShellArgument(rule.Principal);
            yield return $"{rule.Principal} follows this site, and was granted 'follow'. To let it forward writes: "
                + $"`regatta access grant {identity} '*' follow,forward`. If it is not yours: `regatta access revoke {identity} '*'`";
        }

        if (rules.Length > 0)
            yield return "no site may be promoted now: grant follow,forward,promote to this site, "
                + "and to a follower site that you fully trust";
    }

    private AccessRule[] RulesForFollowers(AccessPolicy before, TxnOp[] changes)
    {
        if (!before.IsUnrestricted || catalogue.AllSiteNodes().IsEmpty)
            return [];
        AccessPolicy after = AccessRecords.Apply(before, changes);
        if (after.IsUnrestricted)
            return [];
        return
        [
            .. catalogue.AllSiteNodes().Where(WouldLoseFollowRight).Select(RuleSubjectOf).Distinct()
                .Select(static identity => new AccessRule(identity, AccessRule.AllTables, ByteString.Empty, AccessRights.Follow))
                .Where(static rule => rule is { Principal: not AccessRule.Everybody } && rule.Validate() is null)
                .Select(MergeWithExisting),
        ];

        bool WouldLoseFollowRight(SiteNodeRecord node) => node.Site != leadership.SiteId && node.Who is { Length: > 0 }
            && !after.Grants(SitePlacements.IdentityOf(node), AccessRights.Follow);

        AccessRule MergeWithExisting(AccessRule rule)
        {
            AccessRule? existing = after.Rules.FirstOrDefault(other => HasSameScope(other, rule));
            return existing is null ? rule : existing with { Rights = existing.Rights | rule.Rights };
        }

        static string RuleSubjectOf(SiteNodeRecord node) =>
            node.Groups?.Contains(node.SiteName) == true ? AccessRule.GroupPrefix + node.SiteName : node.Who!;
    }
}
