/// The decisions of a recovery. No node runs.
module Regatta.Server.Tests.RecoveryStateTests

open System
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Server.Leadership

let private me, other = Guid(String('2', 32)), Guid(String('3', 32))

let private first, forced, appointed, foreign =
    SiteEpoch(), SiteEpoch(5L, me, me), SiteEpoch(5L, me, other), SiteEpoch(7L, other, other)

let private apply (siteEvent: SiteEvent) (site: SiteState) = site.Step(siteEvent).ToTuple() |> fst
let private siteIn epoch = SiteState(me, true, Nullable()) |> apply (SiteEvent.Restart epoch)
let private told epoch = apply (SiteEvent.EpochAnnounced(epoch, ImmutableArray.Empty))
let private leader, follower = siteIn first, siteIn foreign
let private rebuilt = SiteState(me, false, Nullable first) |> apply (SiteEvent.Restart first)

let private check facts (state: RecoveryState) = state.Step(RecoveryEvent.StartupChecked facts)
let private request cause = RecoveryState().Step(RecoveryEvent.Requested cause)
let private started = RecoveryState() |> check (StartupFacts(leader))

let private nameOf (reason: WriteBlockReason | null) =
    match reason with
    | null -> "none"
    | reason -> reason.GetType().Name

let private startups =
    let us, refusal = [| "us" |], WriteBlockReason.RefusedBySite("us", "it refuses")

    [ "nobody objects", StartupFacts(leader), "none"
      "its site follows", StartupFacts(follower, Refusal = refusal, HasLiveLeaderSite = true), "none"
      "its site follows, but hears no leader site", StartupFacts(follower), "AskingSites"
      "a crash has interrupted its handover", StartupFacts(follower, IsEnteringOwnEpoch = true), "none"
      "its disks lack the site's own promotion", StartupFacts(told forced leader, HasLiveLeaderSite = true), "AskingSites"
      "it follows on a copy, and hears no leader site", StartupFacts(follower, IsCopy = true), "AskingSites"
      "it follows on a copy, and hears the leader site", StartupFacts(follower, IsCopy = true, HasLiveLeaderSite = true), "none"
      "a site is silent", StartupFacts(leader, SilentSites = us, IsCopy = true), "AskingSites"
      "a site stays silent", StartupFacts(leader, SilentSites = us, HasTimedOut = true), "none"
      "a site refuses", StartupFacts(leader, Refusal = refusal, HasTimedOut = true), "RefusedBySite"
      "a site is ahead", StartupFacts(leader, SitesAhead = us, HasTimedOut = true), "NewerDataElsewhere"
      "a site is ahead of its copy", StartupFacts(leader, SitesAhead = us, IsCopy = true), "NewerDataElsewhere"
      "a peer has found newer data", StartupFacts(leader, PeerKnowsNewerData = true, HasTimedOut = true), "PeerHoldsWrites"
      "it has pulled its own promotion onto a copy", StartupFacts(siteIn forced, IsCopy = true), "Recovering OldData"
      "its copy lacks a handover", StartupFacts(follower, IsCopy = true, HasLiveLeaderSite = true, IsEnteringOwnEpoch = true), "AskingSites"
      "too few peers have answered", StartupFacts(leader, AwaitsPeers = true), "AskingSites"
      "a peer accepts writes", StartupFacts(leader, SilentSites = us, PeerAcceptsWrites = true), "none"
      "a peer accepts writes on old disks", StartupFacts(leader, SitesAhead = us, PeerAcceptsWrites = true), "NewerDataElsewhere"
      "it leads on a copy", StartupFacts(leader, IsCopy = true), "Recovering OldData"
      "its site was rebuilt", StartupFacts(rebuilt, SitesAhead = us, IsCopy = true), "Recovering RebuiltSite"
      "its rebuilt site is refused", StartupFacts(rebuilt, Refusal = refusal), "RefusedBySite" ]
    |> List.map (fun (name, facts, expected) ->
        testCase $"a starting node's block is {expected} if {name}" (fun () ->
            let state = RecoveryState() |> check facts
            let cause = if state.Phase = RecoveryPhase.Idle then "" else $" {state.Cause}"
            Expect.equal (nameOf state.StartupBlock + cause) expected "the block, and the cause of the recovery"
            Expect.equal (check facts started) started "a node that has passed the check"))

let private formerObjection =
    testCase "a node that held writes for newer data forgets that reason once its site follows another" (fun () ->
        let state = RecoveryState() |> check (StartupFacts(leader, SitesAhead = [| "us" |])) |> check (StartupFacts(follower))
        Expect.equal (nameOf state.StartupBlock) "AskingSites" "the block")

let private phases =
    let rec run needsVotes (state: RecoveryState) =
        let isCommitted = state.Phase = RecoveryPhase.Announce || state.Phase = RecoveryPhase.Idle
        Expect.equal (isNull state.StartupBlock) isCommitted $"the block has ended in phase {state.Phase}"
        let failed = state.Step(RecoveryEvent.PhaseFailed "error")
        Expect.equal (failed.Phase, failed.StartupBlock) (RecoveryPhase.Idle, state.StartupBlock) "after a failure"

        match state.Phase with
        | RecoveryPhase.Idle -> []
        | phase -> string phase :: run needsVotes (state.Step(RecoveryEvent.PhaseCompleted needsVotes))

    [ RecoveryCause.ForcedPromotion, false, "Validate CatchUp CommitEpoch Announce"
      RecoveryCause.ForcedPromotion, true, "Validate CatchUp ReserveLease FinalCatchUp RequestVotes CommitEpoch Announce"
      RecoveryCause.RebuiltSite, true, "Validate CatchUp ReserveLease FinalCatchUp RequestVotes CommitEpoch Announce"
      RecoveryCause.Repromotion, false, "Validate CommitEpoch Announce"
      RecoveryCause.Repromotion, true, "Validate ReserveLease RequestVotes CommitEpoch Announce"
      RecoveryCause.GoTakeover, false, "Validate DrainGoRegatta CommitEpoch Announce"
      RecoveryCause.OldData, true, "CommitFloors" ]
    |> List.map (fun (cause, needsVotes, expected) ->
        testCase $"{cause} runs {expected}" (fun () ->
            Expect.equal (request cause |> run needsVotes |> String.concat " ") expected "phases"))

let private retry =
    testCase "a failed automatic recovery holds writes, keeps its error, and begins again" (fun () ->
        let facts = StartupFacts(leader, IsCopy = true)
        let again = (check facts (RecoveryState())).Step(RecoveryEvent.PhaseFailed "disk full") |> check facts
        Expect.equal again.Phase RecoveryPhase.CommitFloors "the phase"
        Expect.stringEnds ((nonNull again.StartupBlock).Describe()) "disk full" "the block")

let private requests =
    testCase "a forced promotion of a working leader site does nothing without a conflict or a new bump" (fun () ->
        for acceptsWrites, hasConflict, bump, expected in
            [ false, true, 2L, Some RecoveryCause.ForcedPromotion
              true, false, 0L, None
              true, false, 1L, None
              true, false, 2L, Some RecoveryCause.Repromotion
              true, true, 0L, Some RecoveryCause.Repromotion
              true, true, 1L, Some RecoveryCause.Repromotion ] do
            let cause = RecoveryState.CauseOfRequest(acceptsWrites, hasConflict, bump, lastBump = 1L)
            Expect.equal (Option.ofNullable cause) expected $"{(acceptsWrites, hasConflict, bump)}")

let private rivals =
    testCase "only a forced promotion does not yield to another site's promotion" (fun () ->
        let automatic = request RecoveryCause.RebuiltSite
        Expect.isFalse (automatic.MustYield(rebuilt, first)) "no rival"
        Expect.isFalse (automatic.MustYield(rebuilt, forced)) "its own earlier attempt"
        Expect.isTrue (automatic.MustYield(rebuilt, foreign)) "a witness knows of one"
        Expect.isTrue (automatic.MustYield(told foreign rebuilt, first)) "the site has heard of one"
        Expect.isFalse ((request RecoveryCause.Repromotion).MustYield(leader, first)) "a leader site"
        Expect.isTrue ((request RecoveryCause.Repromotion).MustYield(leader, foreign)) "one that only a witness knows to be replaced"
        Expect.isTrue ((request RecoveryCause.Repromotion).MustYield(follower, first)) "a replaced leader site"
        Expect.isFalse ((request RecoveryCause.ForcedPromotion).MustYield(rebuilt, foreign)) "an operator's")

let private epochs =
    testCase "a new epoch exceeds all known ones, and only an operator's follows the clock" (fun () ->
        for cause, maxUsed, year, expected in
            [ RecoveryCause.ForcedPromotion, 1L, 2020, 8L
              RecoveryCause.ForcedPromotion, 9L, 2020, 10L
              RecoveryCause.Repromotion, 9L, 2027, 365L * 86_400L
              RecoveryCause.ForcedPromotion, 9L, 3000, 2_000_000_000L
              RecoveryCause.RebuiltSite, 0L, 2027, 8L
              RecoveryCause.GoTakeover, 0L, 2027, 1L ] do
            let epoch = (request cause).ChooseEpoch(follower, maxUsed, DateTimeOffset(year, 1, 1, 0, 0, 0, TimeSpan.Zero))
            Expect.equal epoch (SiteEpoch(expected, me, me)) $"{cause} in {year}")

let private siteBlocks =
    testCase "a node writes only at the leader site, after its startup check, and with a lease" (fun () ->
        for state, site, hasLease, hasMissedWitnesses, expected in
            [ started, leader, true, false, "none"
              started, rebuilt, true, false, "NotLeaderSite"
              RecoveryState(), leader, false, false, "AskingSites"
              started, leader, false, false, "NoLease"
              started, leader, false, true, "MissedWitnessSetup" ] do
            Expect.equal (nameOf (state.SiteBlock(site, hasLease, hasMissedWitnesses))) expected "the block")

let private tables =
    let withBreak revision =
        TableEpochState(first, true, 0L, false, IsCreatedBeforeRecovery = true, BreakFloor = 9L, LastBreakRevision = revision)

    let created predates = TableEpochState(first, true, 5L, false, IsCreatedBeforeRecovery = predates)

    [ "at its floor", leader, withBreak 9L, TableMarker.None, "none"
      "below its floor", leader, withBreak 8L, TableMarker.Break, "AwaitingBreak"
      "below its floor at a replaced site", told foreign leader, withBreak 8L, TableMarker.None, "AwaitingBreak"
      "before a forced epoch", siteIn forced, withBreak 9L, TableMarker.EpochAndBreak, "AwaitingEpoch"
      "at a successor", siteIn appointed, withBreak 8L, TableMarker.None, "AwaitingEpoch"
      "at a site that hands over", siteIn (SiteEpoch(5L, other, me)), withBreak 9L, TableMarker.Epoch, "AwaitingEpoch"
      "that is new", siteIn forced, created false, TableMarker.Epoch, "AwaitingEpoch"
      "that looks new on old disks", siteIn appointed, created true, TableMarker.EpochAndBreak, "AwaitingEpoch" ]
    |> List.map (fun (name, site, table, marker, block) ->
        testCase $"a table {name} gets the marker {marker}" (fun () ->
            let actual = started.MarkerFor(site, table, false), nameOf (RecoveryState.GetTableWriteBlock(site, table))
            Expect.equal actual (marker, block) "marker and block"
            Expect.equal (RecoveryState().MarkerFor(site, table, false)) TableMarker.None "during the startup check"
            let early = if site.IsLeaderSite then marker else TableMarker.None
            Expect.equal ((request RecoveryCause.OldData).MarkerFor(site, table, false)) early "when the floors are committed"))

let private repeatedHandover =
    testCase "a copy that repeats a handover adds a break" (fun () ->
        let marker = started.MarkerFor(siteIn (SiteEpoch(5L, other, me)), TableEpochState(first, true, 0L, false), isCopy = true)
        Expect.equal marker TableMarker.EpochAndBreak "the marker")

let private formerHandover =
    testCase "a site does not repeat its handover once it knows of a later epoch" (fun () ->
        let site, table = siteIn (SiteEpoch(5L, other, me)), TableEpochState(first, true, 0L, false)
        Expect.equal (started.MarkerFor(site, table, isCopy = false)) TableMarker.Epoch "while the handover is the latest epoch"
        Expect.equal (started.MarkerFor(told foreign site, table, isCopy = false)) TableMarker.None "afterwards")

let private handoverCheck =
    testCase "each handover to or from a site awaits one check, and only a replayed one blocks it again" (fun () ->
        let afterCheck isReplayed (state: RecoveryState) = state.Step(RecoveryEvent.HandoverChecked(appointed, isReplayed))
        let given, betweenOthers = SiteEpoch(5L, other, me), SiteEpoch(5L, other, Guid.Empty)
        let awaited = [ appointed; given; betweenOthers; first; forced ] |> List.filter (siteIn >> started.AwaitsHandoverCheck)
        Expect.equal awaited [ appointed; given ] "the epochs that await a check"
        Expect.isFalse ((afterCheck false started).AwaitsHandoverCheck(siteIn appointed)) "after its check"
        Expect.isTrue ((afterCheck false started).AwaitsHandoverCheck(siteIn (SiteEpoch(7L, me, other)))) "a later handover"
        Expect.equal (nameOf (afterCheck false started).StartupBlock) "none" "after a new handover"
        Expect.equal (nameOf (afterCheck true started).StartupBlock) "AskingSites" "after a replayed one"
        let holding = RecoveryState() |> check (StartupFacts(leader, SitesAhead = [| "us" |]))
        Expect.equal (nameOf (afterCheck true holding).StartupBlock) "NewerDataElsewhere" "an earlier block")

let private newerData =
    testCase "sites that are found ahead block a running leader site and its markers, until its epoch changes" (fun () ->
        let found (site: string) = RecoveryEvent.NewerDataFound(forced.Number, [| site |])
        let site, holding = siteIn forced, started.Step(found "us").Step(found "asia")
        let unmarked = TableEpochState(first, true, 0L)
        Expect.sequenceEqual (holding.SitesAheadOf site) [ "asia"; "us" ] "the sites"
        Expect.equal (nameOf (holding.SiteBlock(site, true, false))) "NewerDataElsewhere" "the block"
        Expect.equal (started.MarkerFor(site, unmarked, false)) TableMarker.EpochAndBreak "the marker without the hold"
        Expect.equal (holding.MarkerFor(site, unmarked, false)) TableMarker.None "the marker"
        Expect.equal (nameOf (holding.SiteBlock(siteIn (SiteEpoch(forced.Number + 1L, me, me)), true, false))) "none" "in the next epoch")

let private manySitesAhead =
    testCase "the command that discards the data of a large fleet fits into a health report" (fun () ->
        let text = WriteBlockReason.NewerDataElsewhere([| for number in 1..1000 -> $"shop{number}" |]).Describe()
        Expect.stringContains text "`regatta site promote --force --skip-sites '*'`" "the command"
        Expect.isLessThan text.Length 2000 "the length at which a report cuts a message")

let tests =
    testList
        "Recovery state"
        (startups
         @ phases
         @ tables
         @ [ formerObjection; retry; requests; rivals; epochs; siteBlocks; repeatedHandover; formerHandover; handoverCheck ]
         @ [ newerData; manySitesAhead ])
