using System.Collections.Immutable;
using Regatta.Core;

namespace Regatta.Server.Sites;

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
/// <param name="Site">Id of this site.</param>
/// <param name="HasFounded">Whether this site was the first leader site, which leads in epoch 0.</param>
/// <param name="Succeeds">
/// The epoch in which this site led before <c>regatta site recover</c> gave it a new id. Null if it is not a recovered leader site.
/// </param>
internal sealed record SiteState(Guid Site, bool HasFounded, SiteEpoch? Succeeds)
{
    // The highest valid epoch number. An epoch must fit into the upper bits of a table's incarnation number. Epochs only grow, so accepting
    // a higher one could never be undone.
    private const long MostNumber = int.MaxValue - 1;

    public SiteRole Role { get; private init; }

    /// <summary>The epoch stored in this node's catalogue. It survives a restart.</summary>
    public SiteEpoch Own { get; private init; }

    /// <summary>The later of <see cref="Own"/> and the epoch that other sites have announced.</summary>
    public SiteEpoch Latest { get; private init; }

    public Upstream Upstream { get; private init; } = new();

    public bool Leads => Role == SiteRole.Leader;

    /// <summary>Whether this site leads, or is about to promote itself.</summary>
    public bool ClaimsLeadership => Role is SiteRole.Leader or SiteRole.Recovered;

    /// <summary>
    /// The id of the site whose writes this site must replicate. This is normally the leader site. If the leadership was handed to this
    /// site, it is the former leader site, whose last writes this site needs. Null before the first promotion, when the source is the
    /// original leader site.
    /// </summary>
    public Guid? Source => Latest.Number == 0 ? null : Latest.Site == Site ? Latest.By : Latest.Site;

    /// <summary>The addresses that other sites have announced for the leader site of <see cref="Latest"/>.</summary>
    public ImmutableArray<Uri> ToldAddresses => Heard.Epoch == Latest ? Heard.Addresses : [];

    /// <summary>Whether this node pulls directly from a leader site that has just handed the leadership to another site.</summary>
    public bool HasUpstreamHandedOver =>
        Upstream is { IsChosen: true, Relay: null } && Latest != Upstream.Epoch && Latest.By == Upstream.Epoch.Site;

    private SiteEvent.EpochAnnounced Heard { get; init; } = new(default, []);

    /// <summary>Whether an epoch's number is in the range that nodes accept when they announce epochs to each other.</summary>
    public static bool IsAnnounceable(SiteEpoch epoch) => epoch.Number is > 0 and <= MostNumber;

    /// <summary>Whether the table is fully fetched and is in the same epoch as the catalogue.</summary>
    public bool HasBegun(TableProgress table) => table.Epoch == Own && table.HasArrived;

    /// <summary>Whether the table was created in the catalogue's current epoch, so that the former leader site never had it.</summary>
    public bool IsNew(TableProgress table) => table.CreatedIn == Own.Number;

    /// <summary>
    /// Whether this site must now write a marker to the table to start the current epoch. This is the guard of the Begin action in the TLA+
    /// model.
    /// </summary>
    public bool MustBegin(TableProgress table)
    {
        // Never start an epoch in a table whose local copy was erased because this site was not allowed to store it. The table must be
        // fetched again first.
        if (HasBegun(table) || table.IsErased)
            return false;
        if (Own.Number == 0)
            return Leads;
        // After a forced promotion, wait until the table is fully fetched. Otherwise a partial copy would be taken for the whole table.
        return table.Epoch <= Own && (IsNew(table) ? Own.Site == Site : Own.By == Site && (table.HasArrived || !Own.IsForced));
    }

    /// <summary>Returns the new epoch for a planned handover from this site to the given successor.</summary>
    public SiteEpoch EpochToAppoint(Guid successor) => new(Own.Number + 1, successor, Site);

    /// <summary>The event to report when this site's catalogue reaches an epoch.</summary>
    public SiteEvent EventOf(SiteEpoch applied) =>
        applied.By != Site ? new SiteEvent.PullCatalogue(applied)
        : applied.IsForced ? new SiteEvent.Promote(applied)
        : new SiteEvent.Appoint(applied);

    /// <summary>
    /// Applies an event, and returns the new state and its side effects. The first event must be <see cref="SiteEvent.Restart"/>.
    /// </summary>
    public (SiteState State, SiteEffects Effects) Step(SiteEvent happened) => happened switch
    {
        SiteEvent.Restart(var own) => new SiteState(Site, HasFounded, Succeeds).Enter(own),
        SiteEvent.Appoint(var own) => Enter(own),
        SiteEvent.Promote(var own) => Enter(own),
        SiteEvent.PullCatalogue(var own) => Enter(own),
        SiteEvent.EpochAnnounced heard => Hear(heard),

        SiteEvent.Choose(var relay) =>
            Pull(Upstream with { IsChosen = true, Relay = relay }, SiteEffects.Reconnect | SiteEffects.CheckReach),
        SiteEvent.Abandon => Pull(Upstream with { IsChosen = false, Relay = null }, SiteEffects.Reconnect),
        SiteEvent.Follow follow => Follow(follow),
        SiteEvent.Reach(var isDirect) => Pull(Upstream with { Detours = !isDirect }, SiteEffects.None),
        SiteEvent.FindCycle(var cycle) => Pull(Upstream with { Cycle = cycle }, SiteEffects.None),
        _ => throw new ArgumentOutOfRangeException(nameof(happened)),
    };

    private (SiteState, SiteEffects) Enter(SiteEpoch own)
    {
        SiteEpoch latest = Heard.Epoch > own ? Heard.Epoch : own;
        SiteRole role =
            latest == Succeeds ? SiteRole.Recovered
            : latest != own ? SiteRole.Follower
            : (own.Number == 0 ? HasFounded : own.Site == Site) ? SiteRole.Leader
            : own.By == Site ? SiteRole.HandedOver
            : SiteRole.Follower;
        return (this with { Role = role, Own = own, Latest = latest }, SiteEffects.Log | SiteEffects.Wake);
    }

    private (SiteState, SiteEffects) Hear(SiteEvent.EpochAnnounced heard)
    {
        if (heard.Epoch < Latest || !IsAnnounceable(heard.Epoch))
            return (this, SiteEffects.None);
        if (heard.Epoch > Latest)
            return (this with { Heard = heard }).Enter(Own);
        bool hasMoved = !heard.Addresses.IsEmpty && !heard.Addresses.SequenceEqual(ToldAddresses);
        return hasMoved ? (this with { Heard = heard }, SiteEffects.Wake) : (this, SiteEffects.None);
    }

    private (SiteState, SiteEffects) Follow(SiteEvent.Follow follow)
    {
        // If our relay has been promoted to leader site, keep treating it as a relay until we know the leader site's addresses.
        bool keepsRelay = follow.MayUseRelays && !(Upstream.Relay?.Id == follow.Epoch.Site && follow.KnowsLeaderSite);
        return Pull(Upstream with { Epoch = follow.Epoch, Relay = keepsRelay ? Upstream.Relay : null }, SiteEffects.None);
    }

    private (SiteState, SiteEffects) Pull(Upstream upstream, SiteEffects effects) => (this with { Upstream = upstream }, effects);
}

/// <summary>The facts about a local table that <see cref="SiteState"/> bases its decisions on.</summary>
/// <param name="Epoch">The latest epoch that the table has entered.</param>
/// <param name="HasArrived">Whether this node has finished its initial fetch of the table.</param>
/// <param name="CreatedIn">The number of the epoch in which the table was created.</param>
internal readonly record struct TableProgress(SiteEpoch Epoch, bool HasArrived, long CreatedIn, bool IsErased = false)
{
    /// <summary>Whether the table was created before the latest recovery.</summary>
    public bool PredatesRecovery { get; init; }

    /// <summary>The revision that the latest recovery requires <see cref="LastBreak"/> to reach, or 0.</summary>
    public long BreakFloor { get; init; }

    /// <summary>The revision of the table's latest history break, or 0.</summary>
    public long LastBreak { get; init; }
}
