using System.Collections.Immutable;
using Regatta.Core;

namespace Regatta.Server.Sites;

/// <summary>What a site does in the latest epoch (the numbered period of one leader site) that a node knows.</summary>
internal enum SiteRole
{
    /// <summary>It pulls changes from its upstream, and forwards writes.</summary>
    Follower,

    /// <summary>It accepts writes to the catalogue, and to every table that has begun its epoch.</summary>
    Leader,

    /// <summary>A follower that has appointed the leader site, which may still need its last writes.</summary>
    HandedOver,

    /// <summary>It was recovered from one disk of the leader site, which may lack writes. It must promote itself by force.</summary>
    Recovered,
}

/// <summary>A site's role, epoch and upstream as one node knows them, and all their transitions. Immutable, without I/O or clock.</summary>
/// <remarks>
/// <para>A site accepts writes to a table (<see cref="Accepts"/>) when all of this holds:</para>
/// <list type="number">
/// <item>The epoch of its catalogue names it as the leader site. In epoch 0 that is the site that has founded the history.</item>
/// <item>It has not heard of a later epoch. What it hears is stored, and heard again at each start.</item>
/// <item>It has no <see cref="Doubt"/>: since its start it has asked the sites that could have replaced it.</item>
/// <item>The table is complete and has reached that epoch, so no write of the former leader site is still to come.</item>
/// </list>
/// <para>With witnesses the node must also hold their <see cref="SiteLease"/>, which <see cref="SiteLeadership"/> checks.</para>
/// <para>The table checks its epoch again when it applies the write. The names are those of <c>tla/SiteEpochs.tla</c>.</para>
/// </remarks>
/// <param name="Site">Id of this site.</param>
/// <param name="HasFounded">This site leads in epoch 0.</param>
/// <param name="Succeeds">The epoch in which this site led under another id, before <c>regatta site recover</c>; null: none.</param>
internal sealed record SiteState(Guid Site, bool HasFounded, SiteEpoch? Succeeds)
{
    // The highest number that fits into the ids of tables. A wrong one could not be taken back: later epochs have higher ones.
    private const long MostNumber = int.MaxValue - 1;

    // In the year 2089. A wrong clock must not use up the numbers.
    private const long LastSecond = 2_000_000_000;

    private const string NotAsked = "asking other sites whether one of them was promoted";

    public SiteRole Role { get; private init; }

    /// <summary>The epoch of this node's catalogue. Durable.</summary>
    public SiteEpoch Own { get; private init; }

    /// <summary>The later of <see cref="Own"/> and the epoch that other sites have announced.</summary>
    public SiteEpoch Latest { get; private init; }

    public Upstream Upstream { get; private init; } = new();

    /// <summary>Why the last attempt of a <see cref="SiteRole.Recovered"/> site to take over has failed; null: none has.</summary>
    public string? TakeoverObstacle { get; private init; }

    /// <summary>Why a node that has started cannot be sure yet that no other site was promoted; null: it is sure enough.</summary>
    public string? Doubt { get; private init; }

    public bool Leads => Role == SiteRole.Leader;

    /// <summary>The site whose changes this one needs; null: the founder. A successor needs those of the site that appointed it.</summary>
    public Guid? Source => Latest.Number == 0 ? null : Latest.Site == Site ? Latest.By : Latest.Site;

    /// <summary>Where other sites said that the site of <see cref="Latest"/> is.</summary>
    public ImmutableArray<Uri> ToldAddresses => Heard.Epoch == Latest ? Heard.Addresses : [];

    /// <summary>This node pulls from the leader site, and that site has just handed over.</summary>
    public bool HasUpstreamHandedOver =>
        Upstream is { IsChosen: true, Relay: null } && Latest != Upstream.Epoch && Latest.By == Upstream.Epoch.Site;

    private SiteEvent.Hear Heard { get; init; } = new(default, []);

    /// <summary>Whether an announcement of the epoch can count at all.</summary>
    public static bool IsAnnounceable(SiteEpoch epoch) => epoch.Number is > 0 and <= MostNumber;

    /// <summary>Whether this site accepts writes to the table: the guard of the action Write.</summary>
    public bool Accepts(TableProgress table) => Leads && Doubt is null && HasBegun(table);

    /// <summary>Whether the table is complete, and in the catalogue's epoch.</summary>
    public bool HasBegun(TableProgress table) => table.Epoch == Own && table.HasArrived;

    /// <summary>Whether the table was created in the catalogue's epoch. The former leader site does not know it then.</summary>
    public bool IsNew(TableProgress table) => table.CreatedIn == Own.Number;

    /// <summary>Whether this site has to begin the catalogue's epoch in the table now: the guard of the action Begin.</summary>
    public bool MustBegin(TableProgress table)
    {
        // A table that this site has erased may only be fetched again.
        if (HasBegun(table) || table.IsErased)
            return false;
        if (Own.Number == 0)
            return Leads;
        // A forced epoch must wait until the table has arrived, or a partial table would count as complete.
        return table.Epoch <= Own && (IsNew(table) ? Own.Site == Site : Own.By == Site && (table.HasArrived || !Own.IsForced));
    }

    /// <summary>The epoch that a leader site proposes to its catalogue to hand over.</summary>
    public SiteEpoch EpochToAppoint(Guid successor) => new(Own.Number + 1, successor, Site);

    /// <summary>
    /// The epoch that a site proposes to its catalogue to lead by force. Its number jumps to the seconds since 2026, and so outranks
    /// promotions that the site has missed. That of a recovered site does not: no operator has chosen its disk over other sites.
    /// </summary>
    /// <param name="inTables">The highest epoch number of any table. It may be ahead of the catalogue.</param>
    public SiteEpoch EpochToPromote(long inTables, DateTimeOffset now)
    {
        long second = Role == SiteRole.Recovered ? 0 : Math.Min(RevisionClock.At(now) / RevisionClock.PerSecond, LastSecond);
        return new(Math.Max(Math.Max(Latest.Number, inTables) + 1, second), Site, Site);
    }

    /// <summary>The event to report when this site's catalogue reaches an epoch.</summary>
    public SiteEvent EventOf(SiteEpoch applied) =>
        applied.By != Site ? new SiteEvent.PullCatalogue(applied)
        : applied.IsForced ? new SiteEvent.Promote(applied)
        : new SiteEvent.Appoint(applied);

    /// <summary>All transitions. The first event is <see cref="SiteEvent.Restart"/>.</summary>
    public (SiteState State, SiteEffects Effects) Step(SiteEvent happened) => happened switch
    {
        SiteEvent.Restart(var own) => new SiteState(Site, HasFounded, Succeeds) { Doubt = NotAsked }.Enter(own),
        SiteEvent.Appoint(var own) => Enter(own),
        SiteEvent.Promote(var own) => Enter(own),
        SiteEvent.PullCatalogue(var own) => Enter(own),
        SiteEvent.Hear heard => Hear(heard),
        SiteEvent.Judge(var doubt) when Doubt is not null && doubt != Doubt => (this with { Doubt = doubt }, SiteEffects.Wake),
        SiteEvent.Judge => (this, SiteEffects.None),
        SiteEvent.FailTakeover(var reason) => (this with { TakeoverObstacle = reason }, SiteEffects.None),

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

    private (SiteState, SiteEffects) Hear(SiteEvent.Hear heard)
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
        // A relay that has become the leader site stays a relay until calls can go to it directly.
        bool keepsRelay = follow.MayUseRelays && !(Upstream.Relay?.Id == follow.Epoch.Site && follow.KnowsLeaderSite);
        return Pull(Upstream with { Epoch = follow.Epoch, Relay = keepsRelay ? Upstream.Relay : null }, SiteEffects.None);
    }

    private (SiteState, SiteEffects) Pull(Upstream upstream, SiteEffects effects) => (this with { Upstream = upstream }, effects);
}

/// <summary>What <see cref="SiteState"/> needs to know of a table on this node.</summary>
/// <param name="Epoch">The epoch that its history has reached.</param>
/// <param name="HasArrived">The node has a complete state of it.</param>
/// <param name="CreatedIn">Number of the epoch in which it was created.</param>
internal readonly record struct TableProgress(SiteEpoch Epoch, bool HasArrived, long CreatedIn, bool IsErased = false);
