using System.Collections.Immutable;
using Regatta.Core;

namespace Regatta.Server.Sites;

/// <summary>An input of <see cref="SiteState.Step"/>. The first five are the actions of <c>tla/SiteEpochs.tla</c>.</summary>
internal abstract record SiteEvent
{
    private SiteEvent() { }

    /// <summary>The node starts with this epoch in its catalogue.</summary>
    public sealed record Restart(SiteEpoch Own) : SiteEvent;

    /// <summary>The catalogue has applied the epoch with which this site hands over.</summary>
    public sealed record Appoint(SiteEpoch Own) : SiteEvent;

    /// <summary>The catalogue has applied the epoch with which this site leads by force.</summary>
    public sealed record Promote(SiteEpoch Own) : SiteEvent;

    /// <summary>The catalogue has reached an epoch that another site has begun.</summary>
    public sealed record PullCatalogue(SiteEpoch Own) : SiteEvent;

    /// <summary>Another node has announced an epoch, and this one believes it.</summary>
    /// <param name="Addresses">Replication URLs of the site that leads in it; empty: not known.</param>
    public sealed record Hear(SiteEpoch Epoch, ImmutableArray<Uri> Addresses) : SiteEvent;

    /// <summary>The node has weighed what other sites have answered since its start. Null ends its doubt for good.</summary>
    public sealed record Judge(string? Doubt) : SiteEvent;

    /// <summary>A recovered site could not promote itself.</summary>
    public sealed record FailTakeover(string Reason) : SiteEvent;

    /// <summary>The node has chosen its upstream: a relay, or null for the leader site.</summary>
    public sealed record Choose(NamedSite? Relay) : SiteEvent;

    /// <summary>The node stops pulling until it has chosen again.</summary>
    public sealed record Abandon : SiteEvent;

    /// <summary>The node has pointed its channels at the leader site of an epoch, if it knows where that is.</summary>
    public sealed record Follow(SiteEpoch Epoch, bool KnowsLeaderSite, bool MayUseRelays) : SiteEvent;

    /// <summary>The node has checked whether it reaches the leader site without its relay.</summary>
    public sealed record Reach(bool IsDirect) : SiteEvent;

    /// <summary>The node has looked for a cycle of upstreams; null: there is none.</summary>
    public sealed record FindCycle(string? Cycle) : SiteEvent;
}

/// <summary>What <see cref="SiteLeadership"/> does after a transition.</summary>
[Flags]
internal enum SiteEffects
{
    None = 0,

    /// <summary>Log the role and the epoch.</summary>
    Log = 1,

    /// <summary>Raise <see cref="SiteLeadership.Changed"/>.</summary>
    Wake = 2,

    /// <summary>Raise <see cref="SiteLeadership.UpstreamChanged"/>.</summary>
    Reconnect = 4,

    /// <summary>Raise <see cref="SiteLeadership.ReachDoubted"/>.</summary>
    CheckReach = 8,
}
