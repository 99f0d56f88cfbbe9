using Regatta.Core;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// Two states of a table between which a planned promotion has made this site the leader site. This node was the table's Raft leader
/// throughout, so it knows of every renewal since. It may therefore use the times that the former leader site has stored.
/// </summary>
internal sealed record LeaseInheritance(AppliedState Before, AppliedState After)
{
    /// <summary>The scope in which the former leader site has stored its times.</summary>
    public long FormerScope
    {
        get
        {
            long formerEpoch = After.Epoch.Number - 1;
            if (Before.Epoch.Number == formerEpoch)
                return Before.GetLeaseScope();
            return LeaseClock.ScopeOf(After.Incarnation, new SiteEpoch(formerEpoch, After.Epoch.PromotedBy, default), After.Break);
        }
    }

    /// <param name="before">A state that this node saw as the Raft leader. Short epochs might have passed unseen since.</param>
    /// <returns>Null unless a planned promotion, and no election or history break, lies between the two states.</returns>
    public static LeaseInheritance? Between(AppliedState before, AppliedState after)
    {
        bool isHandover = after.Epoch.Number > before.Epoch.Number && !after.Epoch.IsForced;
        bool isUnbroken = (before.Term, before.Incarnation, before.Break) == (after.Term, after.Incarnation, after.Break);
        return isHandover && isUnbroken ? new LeaseInheritance(before, after) : null;
    }

    /// <summary>
    /// False for a lease that might have been granted after the promotion, perhaps with a reused id. A lease from a snapshot has the index
    /// of another site's log, which can be higher than all of this site's.
    /// </summary>
    public bool Covers(LeaseTimer lease) => lease.GrantIndex <= Before.Index || (lease.GrantIndex > After.Index && !lease.IsNew);
}
