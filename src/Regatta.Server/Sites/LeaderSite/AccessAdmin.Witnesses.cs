using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Witnesses;

namespace Regatta.Server.Sites.LeaderSite;

// Refuses access rule changes that would cost the leader site its lease from the witnesses. Only sites with the 'promote' right can cast or
// receive votes. Without the lease the site could not write, so it could not even undo the change.
internal sealed partial class AccessAdmin
{
    private void ThrowIfLeaseIsAtRisk(AccessPolicy before, TxnOp[] changes)
    {
        if (lease.Witnesses is not { } set)
            return;
        AccessPolicy after = changes.Aggregate(before, AccessRecords.Apply);
        ILookup<string, SiteNodeRecord> nodes = catalogue.SiteNodes().ToLookup(static node => node.Name);
        Poll? votes = renewal.Poll is { Quorum: not null } poll ? poll : null;
        if (Suffices(before) && !Suffices(after))
        {
            throw ServerError.Precondition(
                "this change would make the leader site stop accepting writes; nothing was changed. The leader site and a majority "
                    + "of the witness sites must stay reachable and keep the rights 'follow' and 'promote'. "
                    + "First name other witnesses with `regatta site witnesses`, or run `regatta site witnesses --off`")
                .ToException();
        }

        bool Suffices(AccessPolicy policy) =>
            catalogue.SiteNodes().Where(node => node.Site == leadership.Site).All(node => MayVote(policy, node))
            && set.HasMajority(site => nodes[site.Name].Any(node => MayVote(policy, node))
                && (votes is null || site.HasMajority(votes.HasGranted)));

        static bool MayVote(AccessPolicy policy, SiteNodeRecord node) =>
            !policy.IsForgotten(node.Name) && !policy.IsForgotten(node.Site.ToString("N")) && (node.Who is null
                || (SitePlacements.IdentityOf(node) is var site && policy.LimitOf(site) is null
                    && (policy.IsOpen || (policy.Grants(site, AccessRights.Follow) && policy.Grants(site, AccessRights.Promote)))));
    }
}
