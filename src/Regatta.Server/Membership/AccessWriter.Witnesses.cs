using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;

namespace Regatta.Server.Membership;

// Refuses access rule changes that would cost the leader site its lease from the witnesses. Only sites with the 'promote' right can cast or
// receive votes. Without the lease the site could not write, so it could not even undo the change.
internal sealed partial class AccessWriter
{
    private void ThrowIfLeaseIsAtRisk(AccessPolicy before, TxnOp[] changes)
    {
        if (lease.Witnesses is not { } set)
            return;
        AccessPolicy after = AccessRecords.Apply(before, changes);
        ILookup<string, SiteNodeRecord> nodes = catalogue.ReadNodesOfAllSites().ToLookup(static node => node.Name);
        WitnessVotePoller? votes = renewal.CurrentPoll is { QuorumTimestamps: not null } poll ? poll : null;
        if (CanKeepLease(before) && !CanKeepLease(after))
        {
            (string cause, string remedy) = LeaderMayVote(after)
                ? ("too few reachable witnesses could vote", "Choose other witnesses with `regatta site witnesses`")
                : ("it could no longer take part in the witnesses' vote", "Leave the leader site out of the change");
            throw ServerError.FailedPrecondition(
                $"this change would make the leader site stop accepting writes, because {cause}; nothing was changed. "
                    + "To vote, a site needs the rights 'follow' and 'promote', must not be limited to certain tables, "
                    + $"and must not have been removed with `regatta site forget`. {remedy}, or run `regatta site witnesses --off` first")
                .ToException();
        }

        bool CanKeepLease(AccessPolicy policy) =>
            LeaderMayVote(policy)
            && set.HasMajority(site => nodes[site.Name].Any(node => MayVote(policy, node))
                && (votes is null || site.HasMajority(votes.HasGranted)));

        bool LeaderMayVote(AccessPolicy policy) =>
            catalogue.ReadNodesOfAllSites().Where(node => node.Site == leadership.SiteId).All(node => MayVote(policy, node));

        static bool MayVote(AccessPolicy policy, SiteNodeRecord node)
        {
            if (policy.IsSiteForgotten(node.Name) || policy.IsSiteForgotten(node.Site.ToString("N")))
                return false;
            if (node.Who is null)
                return true;
            Caller site = SitePlacements.IdentityOf(node);
            if (policy.FindPlacement(site) is not null)
                return false;
            if (policy.IsUnrestricted)
                return true;
            return policy.Grants(site, AccessRights.Follow) && policy.Grants(node.ProvenIdentity, AccessRights.Promote);
        }
    }
}
