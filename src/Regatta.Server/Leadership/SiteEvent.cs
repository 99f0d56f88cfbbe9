using System.Collections.Immutable;
using Regatta.Core;

namespace Regatta.Server.Leadership;

/// <summary>
/// An event that drives the site's state machine (<see cref="SiteState.Step"/>). The first five event types below correspond to actions in
/// the TLA+ model <c>tla/SiteEpochs.tla</c>.
/// </summary>
internal closed record SiteEvent
{
    /// <summary>The node has started. <c>AppliedEpoch</c> is the epoch stored in its catalogue.</summary>
    public sealed record Restart(SiteEpoch AppliedEpoch) : SiteEvent;

    /// <summary>The catalogue has applied a new epoch in which this site hands the leadership over to another site.</summary>
    public sealed record HandoverApplied(SiteEpoch AppliedEpoch) : SiteEvent;

    /// <summary>The catalogue has applied a new epoch that makes this site the leader site by forced promotion.</summary>
    public sealed record ForcedPromotionApplied(SiteEpoch AppliedEpoch) : SiteEvent;

    /// <summary>The catalogue has replicated a new epoch that was started by another site.</summary>
    public sealed record CatalogueEpochReplicated(SiteEpoch AppliedEpoch) : SiteEvent;

    /// <summary>Another node has announced an epoch, and this node has accepted the announcement.</summary>
    /// <param name="Addresses">Replication URLs of that epoch's leader site. Empty if unknown.</param>
    public sealed record EpochAnnounced(SiteEpoch Epoch, ImmutableArray<Uri> Addresses) : SiteEvent;

    /// <summary>The node has chosen its upstream: a relay, or null for the leader site.</summary>
    public sealed record UpstreamChosen(NamedSite? Relay) : SiteEvent;

    /// <summary>The node has dropped its upstream, and pulls no changes until it has chosen a new one.</summary>
    public sealed record UpstreamDeselected : SiteEvent;

    /// <summary>
    /// The node now follows the given epoch. <c>KnowsLeaderSiteAddresses</c> is true if it knows the addresses of that epoch's leader site,
    /// and has redirected its connections to them.
    /// </summary>
    public sealed record EpochFollowed(SiteEpoch Epoch, bool KnowsLeaderSiteAddresses, bool MayUseRelays) : SiteEvent;

    /// <summary>
    /// The node, which pulls from a relay, has tried to contact the leader site directly. <c>CanReachLeaderSite</c> is true if it
    /// succeeded.
    /// </summary>
    public sealed record ReachabilityChanged(bool CanReachLeaderSite) : SiteEvent;

    /// <summary>The node has checked for a replication cycle. <c>Cycle</c> describes the cycle, or is null if none was found.</summary>
    public sealed record CycleChecked(string? Cycle) : SiteEvent;
}

/// <summary>What <see cref="SiteLeadership"/> does after a transition.</summary>
[Flags]
internal enum SiteEffects
{
    None = 0,

    /// <summary>Log the role and the epoch.</summary>
    Log = 1,

    NotifyChanged = 2,

    /// <summary>Raise <see cref="SiteLeadership.UpstreamChanged"/>.</summary>
    Reconnect = 4,

    /// <summary>Check whether this node can reach the leader site without a relay.</summary>
    CheckDirectRoute = 8,
}
