using System.Collections.Immutable;
using Regatta.Core;

namespace Regatta.Server.Leadership;

/// <summary>A site's role in the latest epoch that this node knows of.</summary>
internal enum SiteRole
{
    /// <summary>The site pulls changes from its upstream, and forwards writes.</summary>
    Follower,

    /// <summary>
    /// The site is the leader site. It accepts writes to the catalogue, and to each table once that table has recorded the start of the
    /// current epoch.
    /// </summary>
    Leader,

    /// <summary>The site has handed the leadership over and now follows. The new leader site might still need its last writes.</summary>
    HandedOver,

    /// <summary>The site was rebuilt from one disk of the leader site, so it might lack writes. It must promote itself by force.</summary>
    Recovered,
}

/// <summary>
/// The state machine for a site's role, epoch and upstream, as seen by one node. It is immutable, does no I/O, and reads no clock.
/// </summary>
/// <remarks>
/// A site leads if its catalogue's epoch names it, and the node has not heard of a later one. <see cref="RecoveryState"/> decides when
/// it accepts writes. The model is <c>tla/SiteEpochs.tla</c>.
/// </remarks>
/// <param name="IsFirstLeaderSite">Whether this site was the first leader site, which leads in epoch 0.</param>
/// <param name="RecoveredFromEpoch">
/// The epoch in which this site led before <c>regatta site recover</c> gave it a new id. Null if it is not a recovered leader site.
/// </param>
internal sealed record SiteState(Guid SiteId, bool IsFirstLeaderSite, SiteEpoch? RecoveredFromEpoch)
{
    // The highest valid epoch number. An epoch must fit into the upper bits of a table's incarnation number. Epochs only grow, so accepting
    // a higher one could never be undone.
    private const long MaxEpochNumber = int.MaxValue - 1;

    public SiteRole Role { get; private init; }

    /// <summary>The epoch stored in this node's catalogue. It survives a restart.</summary>
    public SiteEpoch AppliedEpoch { get; private init; }

    /// <summary>The later of <see cref="AppliedEpoch"/> and the epoch that other sites have announced.</summary>
    public SiteEpoch LatestEpoch { get; private init; }

    public UpstreamChoice UpstreamChoice { get; private init; } = new();

    public bool IsLeaderSite => Role == SiteRole.Leader;

    /// <summary>Whether this site leads, or is about to promote itself.</summary>
    public bool ClaimsLeadership => Role is SiteRole.Leader or SiteRole.Recovered;

    /// <summary>
    /// The id of the site whose writes this site must replicate. This is normally the leader site. If the leadership was handed to this
    /// site, it is the former leader site, whose last writes this site needs. Null before the first promotion, when the source is the
    /// original leader site.
    /// </summary>
    public Guid? WriteOriginSiteId
    {
        get
        {
            if (LatestEpoch.Number == 0)
                return null;
            if (LatestEpoch.Site == SiteId)
                return LatestEpoch.PromotedBy;
            return LatestEpoch.Site;
        }
    }

    /// <summary>The addresses that other sites have announced for the leader site of <see cref="LatestEpoch"/>.</summary>
    public ImmutableArray<Uri> AnnouncedLeaderSiteAddresses => LastAnnouncement.Epoch == LatestEpoch ? LastAnnouncement.Addresses : [];

    /// <summary>Whether this node pulls directly from a leader site that has just handed the leadership to another site.</summary>
    public bool HasUpstreamHandedOver =>
        UpstreamChoice is { IsChosen: true, Relay: null } && LatestEpoch != UpstreamChoice.Epoch
        && LatestEpoch.PromotedBy == UpstreamChoice.Epoch.Site;

    private SiteEvent.EpochAnnounced LastAnnouncement { get; init; } = new(default, []);

    /// <summary>Whether an epoch's number is in the range that nodes accept when they announce epochs to each other.</summary>
    public static bool IsAnnounceable(SiteEpoch epoch) => epoch.Number is > 0 and <= MaxEpochNumber;

    /// <summary>Whether the table is fully fetched and is in the same epoch as the catalogue.</summary>
    public bool HasEnteredEpoch(TableEpochState table) => table.Epoch == AppliedEpoch && table.IsInitialSyncDone;

    /// <summary>Whether the table was created in the catalogue's current epoch, so that the former leader site never had it.</summary>
    public bool IsNewInEpoch(TableEpochState table) => table.CreatedInEpoch == AppliedEpoch.Number;

    /// <summary>
    /// Whether this site must now write a marker to the table to start the current epoch. This is the guard of the Begin action in the TLA+
    /// model.
    /// </summary>
    public bool MustEnterEpoch(TableEpochState table)
    {
        // Never start an epoch in a table whose local copy was erased because this site was not allowed to store it. The table must be
        // fetched again first.
        if (HasEnteredEpoch(table) || table.IsErased)
            return false;
        if (AppliedEpoch.Number == 0)
            return IsLeaderSite;
        if (table.Epoch > AppliedEpoch)
            return false;
        if (IsNewInEpoch(table))
            return AppliedEpoch.Site == SiteId;
        // After a forced promotion, wait until the table is fully fetched. Otherwise a partial copy would be taken for the whole table.
        bool mayBePartial = AppliedEpoch.IsForced && !table.IsInitialSyncDone;
        return AppliedEpoch.PromotedBy == SiteId && !mayBePartial;
    }

    public SiteEpoch NextHandoverEpoch(Guid successor) => new(AppliedEpoch.Number + 1, successor, SiteId);

    public SiteEvent EventOf(SiteEpoch applied)
    {
        if (applied.PromotedBy != SiteId)
            return new SiteEvent.CatalogueEpochReplicated(applied);
        if (applied.IsForced)
            return new SiteEvent.ForcedPromotionApplied(applied);
        return new SiteEvent.HandoverApplied(applied);
    }

    /// <summary>
    /// Applies an event, and returns the new state and its side effects. The first event must be <see cref="SiteEvent.Restart"/>.
    /// </summary>
    public (SiteState State, SiteEffects Effects) Step(SiteEvent siteEvent) => siteEvent switch
    {
        SiteEvent.Restart(var applied) => new SiteState(SiteId, IsFirstLeaderSite, RecoveredFromEpoch).EnterEpoch(applied),
        SiteEvent.HandoverApplied(var applied) => EnterEpoch(applied),
        SiteEvent.ForcedPromotionApplied(var applied) => EnterEpoch(applied),
        SiteEvent.CatalogueEpochReplicated(var applied) => EnterEpoch(applied),
        SiteEvent.EpochAnnounced announcement => OnEpochAnnounced(announcement),

        SiteEvent.UpstreamChosen(var relay) =>
            WithUpstream(UpstreamChoice with { IsChosen = true, Relay = relay }, SiteEffects.Reconnect | SiteEffects.CheckDirectRoute),
        SiteEvent.UpstreamDeselected => WithUpstream(UpstreamChoice with { IsChosen = false, Relay = null }, SiteEffects.Reconnect),
        SiteEvent.EpochFollowed follow => OnEpochFollowed(follow),
        SiteEvent.ReachabilityChanged(var isDirect) => WithUpstream(UpstreamChoice with { ForwardsViaRelay = !isDirect }, SiteEffects.None),
        SiteEvent.CycleChecked(var cycle) => WithUpstream(UpstreamChoice with { CycleWarning = cycle }, SiteEffects.None),
    };

    private (SiteState, SiteEffects) EnterEpoch(SiteEpoch applied)
    {
        SiteEpoch latest = LastAnnouncement.Epoch > applied ? LastAnnouncement.Epoch : applied;
        SiteRole role = RoleIn(applied, latest);
        return (this with { Role = role, AppliedEpoch = applied, LatestEpoch = latest }, SiteEffects.Log | SiteEffects.NotifyChanged);
    }

    private SiteRole RoleIn(SiteEpoch applied, SiteEpoch latest)
    {
        if (latest == RecoveredFromEpoch)
            return SiteRole.Recovered;
        if (latest != applied)
            return SiteRole.Follower;
        bool leads = applied.Number == 0 ? IsFirstLeaderSite : applied.Site == SiteId;
        if (leads)
            return SiteRole.Leader;
        return applied.PromotedBy == SiteId ? SiteRole.HandedOver : SiteRole.Follower;
    }

    private (SiteState, SiteEffects) OnEpochAnnounced(SiteEvent.EpochAnnounced announcement)
    {
        if (announcement.Epoch < LatestEpoch || !IsAnnounceable(announcement.Epoch))
            return (this, SiteEffects.None);
        if (announcement.Epoch > LatestEpoch)
            return (this with { LastAnnouncement = announcement }).EnterEpoch(AppliedEpoch);
        bool hasNewAddresses = !announcement.Addresses.IsEmpty && !announcement.Addresses.SequenceEqual(AnnouncedLeaderSiteAddresses);
        return hasNewAddresses ? (this with { LastAnnouncement = announcement }, SiteEffects.NotifyChanged) : (this, SiteEffects.None);
    }

    private (SiteState, SiteEffects) OnEpochFollowed(SiteEvent.EpochFollowed follow)
    {
        // If our relay has been promoted to leader site, keep treating it as a relay until we know the leader site's addresses.
        bool keepsRelay = follow.MayUseRelays && !(UpstreamChoice.Relay?.Id == follow.Epoch.Site && follow.KnowsLeaderSiteAddresses);
        return WithUpstream(
            UpstreamChoice with { Epoch = follow.Epoch, Relay = keepsRelay ? UpstreamChoice.Relay : null }, SiteEffects.None);
    }

    private (SiteState, SiteEffects) WithUpstream(UpstreamChoice upstream, SiteEffects effects) =>
        (this with { UpstreamChoice = upstream }, effects);
}

/// <param name="Epoch">The latest epoch that the table has entered.</param>
internal readonly record struct TableEpochState(SiteEpoch Epoch, bool IsInitialSyncDone, long CreatedInEpoch, bool IsErased = false)
{
    /// <summary>Whether the table was created before the latest recovery.</summary>
    public bool IsCreatedBeforeRecovery { get; init; }

    /// <summary>The revision that the latest recovery requires <see cref="LastBreakRevision"/> to reach, or 0.</summary>
    public long BreakFloor { get; init; }

    /// <summary>The revision of the table's latest history break, or 0.</summary>
    public long LastBreakRevision { get; init; }

    public bool AwaitsBreak => LastBreakRevision < BreakFloor;
}
