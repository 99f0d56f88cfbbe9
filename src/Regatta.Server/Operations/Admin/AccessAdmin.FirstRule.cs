using Google.Protobuf;
using Regatta.Core;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites;

namespace Regatta.Server.Operations.Admin;

// When the first access rule is added, also grants the known follower sites the right to follow. The first rule turns on access control,
// which would otherwise stop their replication. They would then never receive the rule, and would stay open to everybody.
internal sealed partial class AccessAdmin
{
    private static IEnumerable<string> NotesOn(AccessRule[] kept)
    {
        foreach (AccessRule rule in kept)
        {
            string who = UntrustedText.Argument(rule.Who);
            yield return $"{rule.Who} follows this site, and was granted 'follow'. To let it forward writes: "
                + $"`regatta access grant {who} '*' follow,forward`. If it is not yours: `regatta access revoke {who} '*'`";
        }

        if (kept.Length > 0)
            yield return "no site may be promoted now: grant follow,forward,promote to this site, "
                + "and to a follower site that you fully trust";
    }

    /// <summary>
    /// If the changes add the first access rule, returns extra rules that let the known follower sites keep replicating. Otherwise returns
    /// an empty array.
    /// </summary>
    private AccessRule[] RulesForFollowers(AccessPolicy before, TxnOp[] changes)
    {
        if (!before.IsOpen || catalogue.AllSiteNodes().IsEmpty
            || changes.Aggregate(before, AccessRecords.Apply) is not { IsOpen: false } after)
            return [];
        return
        [
            .. catalogue.AllSiteNodes()
                .Where(node => node.Site != leadership.Site && node.Who is { Length: > 0 }
                    && !after.Grants(SitePlacements.IdentityOf(node), AccessRights.Follow))
                .Select(WhoIs).Distinct()
                .Select(static who => new AccessRule(who, AccessRule.AllTables, ByteString.Empty, AccessRights.Follow))
                .Where(static rule => rule is { Who: not AccessRule.Everybody } && rule.Problem() is null)
                .Select(rule => after.Rules.FirstOrDefault(other => IsSame(other, rule)) is { } same
                    ? same with { Rights = same.Rights | rule.Rights }
                    : rule),
        ];

        static string WhoIs(SiteNodeRecord node) =>
            node.Groups?.Contains(node.SiteName) == true ? AccessRule.GroupPrefix + node.SiteName : node.Who!;
    }
}
