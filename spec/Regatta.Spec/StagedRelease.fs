/// A transition system of a staged release at the leader site: a second implementation of tla/StagedRelease.tla with the same actions.
/// Both must have the same number of states. See the comments there.
module Regatta.Spec.StagedRelease

/// The position of the decision that started the release.
type Release = int

type Decision =
    { Mark: int
      Breaks: int
      Release: Release
      Stable: Release
      Baking: int option
      Target: Release list
      Aborted: Set<Release>
      Hotfix: int }

type Ring = { Mark: int; Keys: Set<int>; Release: Release; Aborted: Set<Release>; Hotfix: int }

/// Rings and positions start at 0. The states of a ring are listed newest first.
type State =
    { Decisions: Decision list
      Draft: int
      Rings: Ring list list
      Breaks: int
      Passed: Set<Release * int>
      Acknowledged: Set<Release>
      IsUnattended: bool }

    member state.Current = state.Decisions[state.Draft]
    member state.IsRecovered = state.Current.Breaks = state.Breaks

type Bounds =
    { RingCount: int
      MaxReleases: int
      MaxHotfixes: int
      HasRollback: bool
      HasPromotion: bool }

/// The injectable bugs.
type Fault =
    | Nothing
    | ReleasesTheLiveDraft
    | HotfixesTheNewestRelease
    | BakesBeforeTheRingHasIt
    | AbortsWithoutAFence
    | AbortsToASavedCopy
    | DecidesWithoutComparing
    | ComparesOnlyMarks
    | SendsAnOlderDecision
    | SendsAcrossABreak
    | TakesMarksFromACounter
    | IgnoresTheAbortsInRings
    | IgnoresTheHotfixesInRings
    | ResumesByItself
    | PromisesThatNoAbortIsLost

let private unreleased = -1
let private original = 0
let private inProgress (decision: Decision) = decision.Release <> decision.Stable

let private enter r (decision: Decision) =
    { decision with
        Baking = Some r
        Target = List.updateAt r decision.Release decision.Target }

let private recordedAborts (decision: Decision) (rings: Ring list) = decision.Aborted + Set.unionMany (rings |> List.map _.Aborted)

let private agrees (ring: Ring) (decision: Decision) r =
    ring.Release = decision.Target[r] && ring.Aborted = decision.Aborted && ring.Hotfix = decision.Hotfix

let initial (bounds: Bounds) =
    let decision =
        { Mark = 0
          Breaks = 0
          Release = original
          Stable = original
          Baking = None
          Target = List.replicate bounds.RingCount original
          Aborted = Set.empty
          Hotfix = 0 }

    let ring = { Mark = 0; Keys = set [ original ]; Release = original; Aborted = Set.empty; Hotfix = 0 }

    [ { Decisions = [ decision ]
        Draft = 0
        Rings = List.replicate bounds.RingCount [ ring ]
        Breaks = 0
        Passed = Set.empty
        Acknowledged = Set.empty
        IsUnattended = false } ]

let private commit fault (state: State) (decision: Decision) =
    let mark = if fault = TakesMarksFromACounter then state.Current.Mark + 1 else state.Decisions.Length

    { state with
        Decisions = state.Decisions @ [ { decision with Mark = mark } ]
        Draft = state.Decisions.Length }

let private pass fault (state: State) (decision: Decision) =
    [ match decision.Baking with
      | Some r when decision.Breaks = state.Breaks ->
          let isLast = r = state.Rings.Length - 1

          let after =
              commit fault state (if isLast then { decision with Stable = decision.Release; Baking = None } else enter (r + 1) decision)

          if state.Rings[r] |> List.exists (fun ring -> ring.Release = decision.Release) then
              { after with Passed = state.Passed.Add(decision.Release, r) }
          elif fault = BakesBeforeTheRingHasIt then
              after
      | _ -> () ]

let private abort fault (state: State) =
    let current = state.Current

    { current with
        Release = current.Stable
        Baking = None
        Target = [ for target in current.Target -> if target = current.Release then current.Stable else target ]
        Aborted = current.Aborted.Add current.Release
        Hotfix = if fault = AbortsToASavedCopy then state.Decisions[current.Release].Hotfix else current.Hotfix }

let private rollBack fault (state: State) reach =
    let idle = if inProgress state.Current then abort fault state else state.Current
    let rollback = { idle with Release = state.Decisions.Length }

    { commit fault state (List.foldBack enter [ reach .. -1 .. 0 ] rollback) with
        Passed = state.Passed + set [ for r in 0 .. reach - 1 -> rollback.Release, r ]
        IsUnattended = false }

let private release fault (state: State) r (decision: Decision) =
    let now = state.Rings[r].Head

    [ for age, seen in List.indexed state.Rings[r] do
          let isAccepted = if fault = ComparesOnlyMarks then decision.Mark > now.Mark else age = 0
          let isNewer = decision.Mark > seen.Mark || fault = SendsAnOlderDecision
          let hasSameBreak = decision.Breaks = state.Breaks || fault = SendsAcrossABreak

          if isAccepted && isNewer && hasSameBreak && not (agrees seen decision r) then
              let targetKeys =
                  match fault with
                  | ReleasesTheLiveDraft -> set [ decision.Target[r]; unreleased ]
                  | HotfixesTheNewestRelease when decision.Hotfix > seen.Hotfix -> set [ decision.Release ]
                  | _ -> set [ decision.Target[r] ]

              let ring =
                  { Mark = decision.Mark
                    Keys = now.Keys - (seen.Keys - targetKeys) + (targetKeys - seen.Keys)
                    Release = decision.Target[r]
                    Aborted = decision.Aborted
                    Hotfix = decision.Hotfix }

              { state with Rings = List.updateAt r (ring :: state.Rings[r]) state.Rings } ]

let private promote fault (state: State) =
    let oneStateOfEachRing =
        List.foldBack (fun states rest -> List.allPairs states rest |> List.map List.Cons) state.Rings [ [] ]

    [ for draft, kept in List.allPairs [ 0 .. state.Draft ] oneStateOfEachRing do
          let surviving = Set.intersect state.Acknowledged (recordedAborts state.Decisions[draft] kept)

          { state with
              Draft = draft
              Rings = List.map List.singleton kept
              Breaks = 1
              Acknowledged = if fault = PromisesThatNoAbortIsLost then state.Acknowledged else surviving
              IsUnattended = true } ]

let private recover fault (state: State) =
    let current, rings = state.Current, List.map List.head state.Rings
    let aborted = if fault = IgnoresTheAbortsInRings then current.Aborted else recordedAborts current rings
    let hotfixes = if fault = IgnoresTheHotfixesInRings then [] else rings |> List.map _.Hotfix
    let newest releases = Set.maxElement (set (current.Stable :: releases) - aborted)

    let decision =
        { current with
            Breaks = state.Breaks
            Release = newest (current.Release :: [ for ring in rings -> ring.Release ])
            Baking = None
            Target = [ for ring in rings -> newest [ ring.Release ] ]
            Aborted = aborted
            Hotfix = List.max (current.Hotfix :: hotfixes) }

    if fault = ResumesByItself && inProgress decision then enter 0 decision else decision

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    let current = state.Current
    let decide = commit fault state
    let start decision = { decide (enter 0 decision) with IsUnattended = false }
    let releases = (state.Decisions |> List.distinctBy _.Release).Length - 1
    let hotfixes = state.Decisions |> List.map _.Hotfix |> List.max
    let isFenced aborted (ring: Ring) = if fault = AbortsWithoutAFence then ring.Release <> aborted else ring.Aborted.Contains aborted

    seq {
        if state.IsRecovered then
            if not (inProgress current) && releases < bounds.MaxReleases then
                start { current with Release = state.Decisions.Length }

            if bounds.HasRollback && releases < bounds.MaxReleases then yield! List.init bounds.RingCount (rollBack fault state)

            if inProgress current && current.Baking.IsNone then start current
            if inProgress current then decide (abort fault state)
            if hotfixes < bounds.MaxHotfixes then decide { current with Hotfix = hotfixes + 1 }

            for aborted in current.Aborted do
                if state.Rings |> List.forall (List.head >> isFenced aborted) then
                    { state with Acknowledged = state.Acknowledged.Add aborted }
        else
            decide (recover fault state)

        if bounds.HasPromotion && state.Breaks = 0 then yield! promote fault state

        for position, decision in List.indexed state.Decisions do
            if position = state.Draft || (fault = DecidesWithoutComparing && position + 1 = state.Draft) then
                yield! pass fault state decision

            for r in 0 .. bounds.RingCount - 1 do
                yield! release fault state r decision
    }

/// The invariants with their names in TLA+.
let invariants: (string * (State -> bool)) list =
    let ofEachRing name (holds: State -> int -> Ring -> bool) =
        name, (fun state -> List.indexed state.Rings |> List.forall (fun (r, states) -> holds state r states.Head))

    [ ofEachRing "Confined" (fun state r ring -> state.Decisions |> List.exists (fun decision -> ring.Keys = set [ decision.Target[r] ]))
      ofEachRing "InOrder" (fun state r ring -> r = 0 || ring.Keys.Remove original |> Set.forall (fun n -> state.Passed.Contains(n, r - 1)))
      ofEachRing "Contained" (fun state r ring -> state.Rings[r].Length = 1 || (Set.intersect ring.Keys state.Acknowledged).IsEmpty)
      ofEachRing "WaitsForOperator" (fun state r ring ->
          not state.IsUnattended || ring.Release = (List.last state.Rings[r]).Release || ring.Release = state.Current.Stable)
      ofEachRing "HotfixStays" (fun state r ring -> state.Rings[r] |> List.forall (fun earlier -> earlier.Hotfix <= ring.Hotfix))
      ofEachRing "NeverStuck" (fun state r ring -> not state.IsRecovered || agrees ring state.Current r || ring.Mark < state.Current.Mark) ]
