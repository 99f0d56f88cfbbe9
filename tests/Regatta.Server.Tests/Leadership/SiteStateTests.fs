/// The transitions of a site's role and upstream. No node runs.
module Regatta.Server.Tests.SiteStateTests

open System
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Server.Leadership

let private site (digit: char) = Guid(String(digit, 32))
let private low, self, high = site '1', site '2', site '3'
let private first = SiteEpoch()
let private epoch (number: int) leader promotedBy = SiteEpoch(int64 number, leader, promotedBy)
let private firstUri, secondUri = Uri "http://here", Uri "http://there"

/// What happens to a state.
type private Input = SiteState -> SiteEvent

let private just (siteEvent: SiteEvent) : Input = fun _ -> siteEvent
let private apply applied : Input = fun state -> state.EventOf applied
let private announceAt (addresses: Uri list) announced = just (SiteEvent.EpochAnnounced(announced, ImmutableArray.CreateRange addresses))
let private announce announced = announceAt [] announced
let private restart: Input = fun state -> SiteEvent.Restart state.AppliedEpoch
let private follow followed = just (SiteEvent.EpochFollowed(followed, true, true))

/// The last state, and the effects of the last input.
let private run (initial: SiteState) (inputs: Input list) =
    let step (state: SiteState, _) (input: Input) = state.Step(input state).ToTuple()
    List.fold step (initial, SiteEffects.None) (restart :: inputs)

let private after initial inputs = fst (run initial inputs)
let private founder = SiteState(self, true, Nullable())
let private follower = SiteState(self, false, Nullable())
let private recovered = SiteState(self, false, Nullable first)

let private appointed, handedOver, forced, foreign =
    epoch 1 self low, epoch 1 high self, epoch 1 self self, epoch 1 high low

let private later = epoch 2 low low
let private changed = SiteEffects.Log ||| SiteEffects.NotifyChanged

let private roles =
    [ "the founder starts", founder, [], SiteRole.Leader, first
      "another site starts", follower, [], SiteRole.Follower, first
      "a recovered site starts", recovered, [], SiteRole.Recovered, first
      "a recovered site promotes itself", recovered, [ apply forced ], SiteRole.Leader, forced
      "a recovered site hears of a successor", recovered, [ announce later ], SiteRole.Follower, later
      "the leader site appoints another", founder, [ apply handedOver ], SiteRole.HandedOver, handedOver
      "its successor is replaced", founder, [ apply handedOver; announce later ], SiteRole.Follower, later
      "the leader site hears of a successor", founder, [ announce later ], SiteRole.Follower, later
      "the founder pulls another site's epoch", founder, [ apply foreign ], SiteRole.Follower, foreign
      "it restarts, until it hears the stored announcement", founder, [ announce later; restart ], SiteRole.Leader, first
      "a restart keeps the catalogue's epoch", founder, [ apply foreign; restart ], SiteRole.Follower, foreign
      "a site only hears that it is appointed", follower, [ announce appointed ], SiteRole.Follower, appointed
      "a site pulls its appointment", follower, [ announce appointed; apply appointed ], SiteRole.Leader, appointed
      "a site pulls an outdated appointment", follower, [ announce later; apply appointed ], SiteRole.Follower, later
      "a site loses a tie of epochs", follower, [ apply forced; announce foreign ], SiteRole.Follower, foreign
      "a snapshot takes the catalogue back", follower, [ apply appointed; apply first ], SiteRole.Follower, first ]
    |> List.map (fun (name, initial, inputs, role, latest) ->
        testCase $"the role is {role} when {name}" (fun () ->
            let state, effects = run initial inputs

            Expect.equal
                (state.Role, state.IsLeaderSite, state.LatestEpoch, effects)
                (role, (role = SiteRole.Leader), latest, changed)
                "the result"))

let private announcements =
    let announced = [ announceAt [ firstUri ] foreign ]

    [ "of epoch 0 is ignored", [ announceAt [ firstUri ] first ], SiteEffects.None, []
      "of the highest epoch counts", [ announceAt [ firstUri ] (epoch 2_147_483_646 low low) ], changed, [ firstUri ]
      "above the highest epoch is ignored", [ announceAt [ firstUri ] (epoch 2_147_483_647 low low) ], SiteEffects.None, []
      "of an older epoch is ignored", announced @ [ announceAt [ secondUri ] forced ], SiteEffects.None, [ firstUri ]
      "that is repeated is ignored", announced @ announced, SiteEffects.None, [ firstUri ]
      "without addresses keeps the known ones", announced @ [ announce foreign ], SiteEffects.None, [ firstUri ]
      "of new addresses is not logged", announced @ [ announceAt [ secondUri ] foreign ], SiteEffects.NotifyChanged, [ secondUri ]
      "gives no addresses for a later epoch", announced @ [ apply later ], changed, [] ]
    |> List.map (fun (name, inputs, expected, addresses) ->
        testCase $"an announcement {name}" (fun () ->
            let state, effects = run follower inputs
            Expect.equal (effects, List.ofSeq state.AnnouncedLeaderSiteAddresses) (expected, addresses) "effects and addresses"))

let private tables =
    let complete reached = TableEpochState(reached, true, 0L, false)
    let incomplete reached = TableEpochState(reached, false, 0L, false)
    let created = TableEpochState(first, false, 1L, false)
    let accepts, begins, waits = (true, false), (false, true), (false, false)

    [ "the founder accepts writes", founder, [], complete first, accepts
      "the founder begins a recreated table", founder, [], incomplete first, begins
      "a replaced founder accepts no writes", founder, [ announce later ], complete first, waits
      "a follower site begins no table", follower, [], incomplete first, waits
      "a successor waits for the last writes", follower, [ apply appointed ], complete first, waits
      "a successor waits for all of a table", follower, [ apply appointed ], incomplete appointed, waits
      "a successor accepts writes in its epoch", follower, [ apply appointed ], complete appointed, accepts
      "a successor begins its new tables", follower, [ apply appointed ], created, begins
      "a site that hands over begins its tables", founder, [ apply handedOver ], complete first, begins
      "a site that hands over completes a recreated table", founder, [ apply handedOver ], incomplete handedOver, begins
      "a site that has handed over leaves an erased table alone",
      founder,
      [ apply handedOver ],
      TableEpochState(first, false, 0L, true),
      waits
      "a site that hands over leaves new tables alone", founder, [ apply handedOver ], created, waits
      "a forced epoch begins in a complete table", follower, [ apply forced ], complete first, begins
      "a forced epoch does not begin in a part of a table", follower, [ apply forced ], incomplete first, waits
      "a forced epoch begins in a new table", follower, [ apply forced ], created, begins
      "no epoch begins after a later one", follower, [ apply forced ], complete later, waits ]
    |> List.map (fun (name, initial, inputs, table, expected) ->
        testCase name (fun () ->
            let state = after initial inputs
            Expect.equal (state.IsLeaderSite && state.HasEnteredEpoch table, state.MustEnterEpoch table) expected "accepts, must begin"))

let private upstreams =
    let relay = NamedSite(high, "relay")
    let choose = just (SiteEvent.UpstreamChosen relay)

    let direct, relayed =
        UpstreamChoice(IsChosen = true, Epoch = foreign), UpstreamChoice(IsChosen = true, Epoch = foreign, Relay = relay)

    let none = SiteEffects.None

    [ "is chosen", [ follow foreign; choose ], relayed, SiteEffects.Reconnect ||| SiteEffects.CheckDirectRoute
      "is abandoned", [ choose; just (SiteEvent.UpstreamDeselected()) ], UpstreamChoice(), SiteEffects.Reconnect
      "stays in another site's epoch", [ choose; follow later ], UpstreamChoice(IsChosen = true, Epoch = later, Relay = relay), none
      "that leads is no relay", [ choose; follow foreign ], direct, none
      "that leads at an unknown address is a relay", [ choose; just (SiteEvent.EpochFollowed(foreign, false, true)) ], relayed, none
      "is no relay if none may be used", [ choose; just (SiteEvent.EpochFollowed(foreign, false, false)) ], direct, none
      "carries calls to an unreachable leader site",
      [ just (SiteEvent.ReachabilityChanged false) ],
      UpstreamChoice(ForwardsViaRelay = true),
      none
      "that closes a cycle is noted", [ just (SiteEvent.CycleChecked "a, b") ], UpstreamChoice(CycleWarning = "a, b"), none ]
    |> List.map (fun (name, inputs, upstream, expected) ->
        testCase $"an upstream {name}" (fun () ->
            let state, effects = run follower inputs
            Expect.equal (state.UpstreamChoice, effects) (upstream, expected) "upstream and effects"))

let private handover =
    testCase "an upstream has handed over only if it was the leader site and began the next epoch" (fun () ->
        let has inputs = (after follower (announce later :: follow later :: inputs)).HasUpstreamHandedOver
        let direct, next = just (SiteEvent.UpstreamChosen null), announce (epoch 3 high low)
        Expect.isTrue (has [ direct; next ]) "planned"
        Expect.isFalse (has [ direct ]) "the same epoch"
        Expect.isFalse (has [ next ]) "none chosen"
        Expect.isFalse (has [ just (SiteEvent.UpstreamChosen(NamedSite(high, "relay"))); next ]) "a relay"
        Expect.isFalse (has [ direct; announce (epoch 3 high high) ]) "forced")

let private actions =
    testCase "an applied epoch has its own event, and decides whose changes the site needs" (fun () ->
        let read applied = follower.EventOf(applied).GetType().Name, Option.ofNullable (after follower [ apply applied ]).WriteOriginSiteId
        Expect.equal (read first) ("CatalogueEpochReplicated", None) "the first"
        Expect.equal (read appointed) ("CatalogueEpochReplicated", Some low) "appointed"
        Expect.equal (read handedOver) ("HandoverApplied", Some high) "handed over"
        Expect.equal (read forced) ("ForcedPromotionApplied", Some self) "forced")

let private proposals =
    testCase "a handover takes the next epoch" (fun () ->
        Expect.equal ((after follower [ apply forced ]).NextHandoverEpoch high) (epoch 2 high self) "the epoch")

let tests = testList "Site state" (roles @ announcements @ tables @ upstreams @ [ handover; actions; proposals ])
