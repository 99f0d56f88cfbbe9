using Regatta.Core;
using static Regatta.Server.Leadership.WriteBlockReason;

namespace Regatta.Server.Leadership;

// What happens between a disaster and the next write
//
// One site, the leader site, accepts writes. Its term of office is an epoch, which is stored in the catalogue: the replicated list of
// tables. A node knows the AppliedEpoch from its catalogue, and might have heard of a LatestEpoch from other sites. A trusted site is one
// that may be promoted, and a peer is another node of this site. Go Regatta is this program's predecessor.
//
// A disaster is the loss of the leader site, or of its newest data. No other site takes over by itself: an operator promotes one. A former
// leader site that is cut off accepts writes until it hears of that, unless there are witnesses: sites, most of which must confirm it.
//
// Afterwards, the leader site might lack writes that clients have seen. Their revisions must never be used again, so every table first
// makes a history break: it ends its watches and locks, and jumps to the current time, at 100,000 revisions for each second since 2026.
// Writes are slowed so that no table outruns that clock, so the jump also clears revisions that nobody here has seen. If the clock is
// wrong, --bump-revision adds to the jump.
//
//   1. A recovery begins. An operator asks for it (CauseOfRequest), or a starting node finds that it is needed (DecideStartup).
//      A starting node first asks the trusted sites. If one distrusts it or has newer data, it holds writes (ReasonToWait), until an
//      operator forces a promotion, which keeps that data or gives it up. A trusted site can also report newer data later, and all
//      nodes then hold writes (SitesAheadOf). A site that has started from a copy might later pull a handover to or from itself that the
//      copy lacks. It then starts over (AwaitsHandoverCheck).
//   2. It runs the phases of its cause (NextPhase). Those in brackets are for witnesses, and stop the former leader site.
//        ForcedPromotion, RebuiltSite   Validate, CatchUp, [ReserveLease, FinalCatchUp, RequestVotes], CommitEpoch, Announce
//        Repromotion                    Validate, [ReserveLease, RequestVotes], CommitEpoch, Announce
//        GoTakeover                     Validate, DrainGoRegatta, CommitEpoch, Announce
//        OldData                        CommitFloors
//   3. The commit writes one RecoveryRecord to the catalogue, together with the new epoch, if any (ChooseEpoch).
//   4. Each table applies its part of that record as an entry of its own Raft log (MarkerFor).
//   5. A table accepts writes only once it has done so (SiteBlock, GetTableWriteBlock). Until then, a write waits for its
//      deadline, and local reads go on.
//
// Before the commit, a crash loses only time: the operator repeats the command, or the node finds the same cause at its next start.
// After it, any node finishes the recovery from the record. Other sites hear of a new epoch, quarantine the writes that its leader site
// lacks (`regatta site surplus` shows them), and follow it.
//
// RecoveryDriver and TableMarkerProposer do the I/O. The model is tla/SiteRecovery.tla.

internal enum RecoveryCause
{
    /// <summary><c>regatta site promote --force</c> at a site that does not accept writes.</summary>
    ForcedPromotion,

    /// <summary>The same command at a working leader site. It makes the other sites give up what this site lacks.</summary>
    Repromotion,

    /// <summary><c>regatta site promote --from-go-regatta</c>. Go Regatta cannot hand over, and might go on accepting writes.</summary>
    GoTakeover,

    /// <summary>Automatic: <c>regatta site recover</c> has rebuilt the leader site from one node's disk.</summary>
    RebuiltSite,

    /// <summary>
    /// Automatic: the leader site has started from a directory whose files are copies. The epoch stays, so no other site discards data.
    /// </summary>
    OldData,
}

/// <summary>What the driver must do next.</summary>
internal enum RecoveryPhase
{
    Idle,

    /// <summary>Check that this site has a quorum, may lead, and has a plausible clock.</summary>
    Validate,

    /// <summary>Pause writes, and wait until this site has all that Go Regatta has.</summary>
    DrainGoRegatta,

    /// <summary>Pull the newest copy of the catalogue and of each table from the trusted sites that answer.</summary>
    CatchUp,

    /// <summary>Wait until the witnesses let no other site write. The reservation lapses if this node fails.</summary>
    ReserveLease,

    /// <summary>Pull what the former leader site has written since <see cref="CatchUp"/>.</summary>
    FinalCatchUp,

    /// <summary>Have the witnesses promise, durably, to refuse all epochs before the new one.</summary>
    RequestVotes,

    /// <summary>Commit the record and the new epoch in one entry.</summary>
    CommitEpoch,

    /// <summary>Commit the record alone. It has each table's floor: the revision that its break must reach.</summary>
    CommitFloors,

    /// <summary>
    /// Tell the sites that have answered of the new epoch. If the former leader site does not confirm, the command succeeds and says so.
    /// </summary>
    Announce,
}

/// <summary>The entry that a table must apply before it accepts writes.</summary>
internal enum TableMarker
{
    None,

    /// <summary>Enter the epoch. Nothing was lost: the leadership was handed over, or the table is new.</summary>
    Epoch,
    EpochAndBreak,
    Break,
}

/// <summary>The recovery state machine of one node. It is immutable, does no I/O, and reads no clock.</summary>
internal sealed record RecoveryState
{
    // Reached in 2089. It keeps a wrong clock from using up all epoch numbers.
    private const long MaxClockEpoch = 2_000_000_000;

    /// <summary>Why this node has not been allowed to accept writes since it started. Only a replayed handover sets it again.</summary>
    public WriteBlockReason? StartupBlock { get; private init; } = new AskingSites([]);

    /// <summary>The sites that were found ahead in one epoch. See <see cref="SitesAheadOf"/>.</summary>
    public RecoveryEvent.NewerDataFound? NewerData { get; private init; }

    public RecoveryPhase Phase { get; private init; }

    /// <summary>Meaningless while the phase is <see cref="RecoveryPhase.Idle"/>.</summary>
    public RecoveryCause Cause { get; private init; }

    private SiteEpoch CheckedHandover { get; init; }

    /// <summary>Decides what <c>regatta site promote --force</c> does. Null for nothing, which makes it safe to run again.</summary>
    /// <param name="hasConflict">Whether another site or a witness cannot follow this site in its current epoch.</param>
    /// <param name="bump">The value of <c>--bump-revision</c>, or 0. A repeated command has the same as <c>lastBump</c>.</param>
    public static RecoveryCause? CauseOfRequest(bool acceptsAllWrites, bool hasConflict, long bump, long lastBump)
    {
        if (!acceptsAllWrites)
            return RecoveryCause.ForcedPromotion;
        if (hasConflict || (bump != 0 && bump != lastBump))
            return RecoveryCause.Repromotion;
        return null;
    }

    /// <summary>Applies an event. Only one recovery runs at a time: the first three events must come while the phase is idle.</summary>
    public RecoveryState Step(RecoveryEvent recoveryEvent) => recoveryEvent switch
    {
        RecoveryEvent.StartupChecked(var facts) => StartupBlock is null ? this : DecideStartup(facts),
        RecoveryEvent.HandoverChecked(var epoch, var isReplayed) => RecordHandoverCheck(epoch, isReplayed),
        RecoveryEvent.Requested(var cause) => Begin(cause),
        RecoveryEvent.PhaseCompleted(var needsVotes) => CompletePhase(needsVotes),
        RecoveryEvent.PhaseFailed(var error) => FailPhase(error),
        RecoveryEvent.NewerDataFound found => AddNewerData(found),
    };

    /// <summary>The sites for whose newer data the leader site holds writes. Only a new epoch ends that.</summary>
    public IReadOnlyList<string> SitesAheadOf(SiteState site) =>
        site.IsLeaderSite && NewerData?.Epoch == site.AppliedEpoch.Number ? NewerData.Sites : [];

    /// <summary>Why this node must change nothing, because its data might be old: a site is ahead, or the startup check runs.</summary>
    public WriteBlockReason? OldDataBlock(SiteState site) =>
        SitesAheadOf(site) is { Count: > 0 } sites ? new NewerDataElsewhere(sites) : StartupBlock;

    /// <summary>Whether this site is part of a handover for which there was no <see cref="RecoveryEvent.HandoverChecked"/> yet.</summary>
    public bool AwaitsHandoverCheck(SiteState site)
    {
        bool isHandover = site.AppliedEpoch is { Number: > 0, IsForced: false };
        bool isInvolved = site.Role is SiteRole.Leader or SiteRole.HandedOver;
        return isHandover && isInvolved && site.AppliedEpoch != CheckedHandover;
    }

    private RecoveryState DecideStartup(StartupFacts facts)
    {
        SiteState site = facts.Site;
        if (!site.ClaimsLeadership)
        {
            // Disks from before this site's own promotion or handover look like a follower site's, until it pulls that epoch again.
            // Another site that leads now rules that out. A handover that a crash has interrupted must go on, unless this is a copy.
            bool mightWrite = site.LatestEpoch.Site == site.SiteId || (facts.IsEnteringOwnEpoch ? facts.IsCopy : !facts.HasLiveLeaderSite);
            return this with { StartupBlock = mightWrite ? new AskingSites([]) : null };
        }

        // A rebuilt site expects to lack writes, and catches up.
        if (site.IsLeaderSite && facts.SitesAhead.Count > 0)
            return this with { StartupBlock = new NewerDataElsewhere(facts.SitesAhead) };
        // If a peer accepts writes, waiting for answers protects nothing.
        if (!facts.PeerAcceptsWrites && ReasonToWait(facts) is { } reason)
            return this with { StartupBlock = reason };
        if (site.Role == SiteRole.Recovered)
            return BeginAutomatic(RecoveryCause.RebuiltSite);
        if (facts.IsCopy)
            return BeginAutomatic(RecoveryCause.OldData);
        return this with { StartupBlock = null };
    }

    // Silence times out, or one dead site would turn every restart into an outage. An objection waits for an operator.
    private static WriteBlockReason? ReasonToWait(StartupFacts facts) => facts switch
    {
        { Refusal: { } refusal } => refusal,
        { SilentSites.Count: > 0, HasTimedOut: false } => new AskingSites(facts.SilentSites),
        { PeerKnowsNewerData: true } => new PeerHoldsWrites(),
        { AwaitsPeers: true, HasTimedOut: false } => new AskingSites([]),
        _ => null,
    };

    private RecoveryState BeginAutomatic(RecoveryCause cause) =>
        Begin(cause) with { StartupBlock = new Recovering(cause, (StartupBlock as Recovering)?.LastError) };

    private RecoveryState Begin(RecoveryCause cause) =>
        this with { Cause = cause, Phase = cause == RecoveryCause.OldData ? RecoveryPhase.CommitFloors : RecoveryPhase.Validate };

    private RecoveryPhase NextPhase(bool needsVotes) => (Phase, Cause) switch
    {
        (RecoveryPhase.Validate, RecoveryCause.GoTakeover) => RecoveryPhase.DrainGoRegatta,
        (RecoveryPhase.Validate, not RecoveryCause.Repromotion) => RecoveryPhase.CatchUp,
        (RecoveryPhase.Validate or RecoveryPhase.CatchUp, _) => needsVotes ? RecoveryPhase.ReserveLease : RecoveryPhase.CommitEpoch,
        (RecoveryPhase.ReserveLease, not RecoveryCause.Repromotion) => RecoveryPhase.FinalCatchUp,
        (RecoveryPhase.ReserveLease or RecoveryPhase.FinalCatchUp, _) => RecoveryPhase.RequestVotes,
        (RecoveryPhase.RequestVotes or RecoveryPhase.DrainGoRegatta, _) => RecoveryPhase.CommitEpoch,
        (RecoveryPhase.CommitEpoch, _) => RecoveryPhase.Announce,
        _ => RecoveryPhase.Idle,
    };

    /// <summary>Whether the running recovery must stop. An automatic one never outranks an operator's promotion.</summary>
    /// <param name="rival">The highest epoch that a witness or a table has seen.</param>
    public bool MustYield(SiteState site, SiteEpoch rival)
    {
        bool hasRival = rival > site.LatestEpoch && rival.Site != site.SiteId;
        return Cause switch
        {
            RecoveryCause.RebuiltSite => hasRival || site.Role != SiteRole.Recovered,
            // It has not caught up, because this site was thought to lead.
            RecoveryCause.Repromotion => hasRival || !site.IsLeaderSite,
            _ => false,
        };
    }

    /// <param name="maxUsed">The highest epoch number that a table, a witness or a conflicting site might have.</param>
    public SiteEpoch ChooseEpoch(SiteState site, long maxUsed, DateTimeOffset now)
    {
        long next = Math.Max(site.LatestEpoch.Number, maxUsed) + 1;
        long number = Cause switch
        {
            RecoveryCause.GoTakeover => 1,
            RecoveryCause.RebuiltSite => next,
            // The seconds since 2026, so that an operator's promotion also outranks those that this site has never heard of.
            _ => Math.Max(next, Math.Min(RevisionClock.RevisionAt(now) / RevisionClock.RevisionsPerSecond, MaxClockEpoch)),
        };
        return new SiteEpoch(number, site.SiteId, PromotedBy: site.SiteId);
    }

    /// <param name="isCopy">Whether the data directory is a copy in which a table still lacks its break.</param>
    public TableMarker MarkerFor(SiteState site, TableEpochState table, bool isCopy)
    {
        // On old disks, a marker would fork a history that has one already, and hide that other sites are ahead.
        bool isCommittingFloors = Phase == RecoveryPhase.CommitFloors && site.IsLeaderSite;
        if (SitesAheadOf(site).Count > 0 || (StartupBlock is not null && !isCommittingFloors))
            return TableMarker.None;
        // A site that has started from old disks pulls its own former handovers again. Their markers would fork its outdated tables.
        if (!site.AppliedEpoch.IsForced && site.AppliedEpoch != site.LatestEpoch)
            return TableMarker.None;
        if (!site.MustEnterEpoch(table))
            return site.IsLeaderSite && GetTableWriteBlock(site, table) is AwaitingBreak ? TableMarker.Break : TableMarker.None;
        // A new table might look unused only because its writes were lost. A copy might repeat a handover that it has forgotten.
        bool mightLackWrites = site.IsNewInEpoch(table) ? table.IsCreatedBeforeRecovery : site.AppliedEpoch.IsForced || isCopy;
        return mightLackWrites ? TableMarker.EpochAndBreak : TableMarker.Epoch;
    }

    /// <summary>Why this node accepts no writes at all, or null.</summary>
    /// <param name="hasLease">Whether the witnesses currently confirm this site's epoch. True if there are none.</param>
    /// <param name="hasMissedWitnesses">Whether a trusted site knows of witnesses that this site's catalogue lacks.</param>
    public WriteBlockReason? SiteBlock(SiteState site, bool hasLease, bool hasMissedWitnesses)
    {
        if (!site.IsLeaderSite)
            return new NotLeaderSite();
        if (OldDataBlock(site) is { } block)
            return block;
        if (hasMissedWitnesses)
            return new MissedWitnessSetup();
        return hasLease ? null : new NoLease();
    }

    /// <summary>Why one table of the leader site accepts no writes, or null. It checks its epoch again when it applies a write.</summary>
    public static WriteBlockReason? GetTableWriteBlock(SiteState site, TableEpochState table)
    {
        if (!site.HasEnteredEpoch(table))
            return new AwaitingEpoch(site.IsNewInEpoch(table));
        if (!table.AwaitsBreak)
            return null;
        return new AwaitingBreak();
    }

    private RecoveryState AddNewerData(RecoveryEvent.NewerDataFound found)
    {
        IEnumerable<string> earlier = NewerData?.Epoch == found.Epoch ? NewerData.Sites : [];
        return this with { NewerData = found with { Sites = [.. earlier.Union(found.Sites).Order(StringComparer.Ordinal)] } };
    }

    private RecoveryState RecordHandoverCheck(SiteEpoch epoch, bool isReplayed) => this with
    {
        CheckedHandover = epoch,
        StartupBlock = isReplayed ? StartupBlock ?? new AskingSites([]) : StartupBlock,
    };

    private RecoveryState CompletePhase(bool needsVotes) => this with
    {
        Phase = NextPhase(needsVotes),
        // Once it is committed, the record blocks writes, on all nodes.
        StartupBlock = Phase is RecoveryPhase.CommitEpoch or RecoveryPhase.CommitFloors ? null : StartupBlock,
    };

    /// <summary>The block stays, so the next startup check begins an automatic recovery again.</summary>
    private RecoveryState FailPhase(string error) => this with
    {
        Phase = RecoveryPhase.Idle,
        StartupBlock = StartupBlock is Recovering block ? block with { LastError = error } : StartupBlock,
    };
}
