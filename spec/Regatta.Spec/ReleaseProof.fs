/// A transition system of the judging of a release's first ring: a second implementation of tla/ReleaseProof.tla with the same actions.
/// Both must have the same number of states. See the comments there.
module Regatta.Spec.ReleaseProof

type Reader =
    | Watcher
    | Remote
    | Web
    | Bystander
    | Poller
    | Answering
    | Denied
    | Late

type Answer =
    | Unanswered
    | Accepted
    | Rejected

type Connection = { IsOriginal: bool; HasBaked: bool; Answer: Answer }

/// A site, and a group of its readers.
type Cell = { Site: int; Group: string }

type Counts =
    { Before: int
      Gone: int
      Joined: int
      GoneAgain: int
      HasRejection: bool
      Present: int
      Survived: int
      Awaited: int
      Proving: int }

type Check =
    | Passes
    | Fails
    | Silent

type Rejection =
    | Timely
    | Acknowledged

type Outcome =
    | Baking
    | Passed
    | Aborted

/// What the readers and the check really did. The controller never reads it.
type Actual =
    { IsEarly: bool
      Lived: Set<Reader>
      Died: Set<Reader>
      HaveAccepted: Set<Reader>
      Rejection: Rejection option
      Check: Check
      HasHarmed: bool
      Uncounted: Set<Reader>
      Crashes: int
      Restarts: int }

/// `Fresh` is None until the bake ends, and then has the sites that have reported since.
type State =
    { Up: Map<Reader, Connection>
      IsPollerAwaited: bool
      Tallies: Map<Cell, Counts>
      Reports: Map<Cell, Counts>
      Reported: Set<int>
      Expected: Map<Cell, int>
      IsRejected: bool
      Fresh: Set<int> option
      Outcome: Outcome
      Actual: Actual }

type Bounds = { Readers: Set<Reader>; HasCheck: bool; MaxLost: int; MaxCrashes: int; MaxRestarts: int }

/// The injectable bugs.
type Fault =
    | Nothing
    | PassesWithoutReaders
    | CountsReadersOfOtherKeys
    | CountsAReaderThatMayNotReject
    | DoesNotWaitForAnswers
    | TakesASilentCheckForAPass
    | AcknowledgesARejectionFromMemory
    | PassesOnAnOldReport
    | LetsOneServiceOutvoteAnother
    | DoesNotWaitForPollers
    | CountsARestartedReaderAtOnce
    | CountsSurvivorsThatHaveLeft
    | ForgetsHowManyReadersThereWere
    | KeepsOneMaximumForTheRing
    | BakesWithoutAController
    | AbortsForMissingReaders
    | PromisesToCountLateReaders
    | PromisesToCountUnreportedReaders
    | PromisesThatNoRejectionIsLost

let private siteOf reader = if reader = Remote then 2 else 1
let private givesAnswers reader = reader = Answering || reader = Denied
let private isAffected reader = reader <> Bystander

let private keyOf reader =
    match reader with
    | Web -> "web"
    | Bystander -> "unchanged"
    | _ -> "pay"

let private isCounted fault reader = isAffected reader || fault = CountsReadersOfOtherKeys

let private cellOf fault reader =
    { Site = siteOf reader
      Group = if fault = LetsOneServiceOutvoteAnother then "pay" else keyOf reader }

let private members fault cell up = up |> Map.filter (fun reader _ -> isCounted fault reader && cellOf fault reader = cell)
let private sum group count cells = cells |> Map.fold (fun sum cell c -> if cell.Group = group then sum + count c else sum) 0
let private connection isOriginal = { IsOriginal = isOriginal; HasBaked = false; Answer = Unanswered }

let private empty =
    { Before = 0
      Gone = 0
      Joined = 0
      GoneAgain = 0
      HasRejection = false
      Present = 0
      Survived = 0
      Awaited = 0
      Proving = 0 }

let initial (bounds: Bounds) fault =
    let up = Map [ for reader in bounds.Readers - set [ Late; Poller ] -> reader, connection true ]
    let ofEachCell value = Map [ for cell in Set.map (cellOf fault) bounds.Readers -> cell, value cell ]

    [ { Up = up
        IsPollerAwaited = bounds.Readers.Contains Poller
        Tallies = ofEachCell (fun cell -> { empty with Before = (members fault cell up).Count })
        Reports = ofEachCell (fun _ -> empty)
        Reported = Set.empty
        Expected = ofEachCell (fun _ -> 0)
        IsRejected = false
        Fresh = None
        Outcome = Baking
        Actual =
          { IsEarly = true
            Lived = Set.empty
            Died = Set.empty
            HaveAccepted = Set.empty
            Rejection = None
            Check = Silent
            HasHarmed = false
            Uncounted = if fault = PromisesToCountLateReaders then Set.empty else Set.filter ((=) Late) bounds.Readers
            Crashes = 0
            Restarts = 0 } } ]

let private tally fault (state: State) reader change =
    if isCounted fault reader then state.Tallies.Change(cellOf fault reader, Option.map change) else state.Tallies

let private crash fault (state: State) reader isGraceOver =
    let conn, truth = state.Up[reader], state.Actual
    let isEarly = isCounted fault reader && reader <> Poller && not conn.HasBaked

    let leave counts =
        if conn.HasBaked && fault = CountsSurvivorsThatHaveLeft then { counts with Survived = counts.Survived + 1 }
        elif not (isEarly && isGraceOver) then counts
        elif conn.IsOriginal then { counts with Gone = counts.Gone + 1 }
        else { counts with Joined = counts.Joined - 1; GoneAgain = counts.GoneAgain + 1 }

    { state with
        Up = state.Up.Remove reader
        Tallies = tally fault state reader leave
        Actual =
            { truth with
                Died = truth.Died.Add reader - truth.Lived
                HasHarmed = truth.HasHarmed || isEarly
                Crashes = truth.Crashes + 1 } }

let private stepsOfReader (bounds: Bounds) fault (state: State) reader =
    let truth = state.Actual

    [ match state.Up.TryFind reader with
      | None when reader = Poller && state.IsPollerAwaited ->
          { state with
              Up = state.Up.Add(reader, connection true)
              IsPollerAwaited = false
              Tallies = tally fault state reader (fun counts -> { counts with Before = counts.Before + 1 }) }
      | None ->
          { state with
              Up = state.Up.Add(reader, connection false)
              Tallies = tally fault state reader (fun counts -> { counts with Joined = counts.Joined + 1 }) }
      | Some conn ->
          if truth.Crashes < bounds.MaxCrashes then yield! List.map (crash fault state reader) [ true; false ]

          if givesAnswers reader && conn.Answer = Unanswered then
              { state with
                  Up = state.Up.Add(reader, { conn with Answer = Accepted })
                  Actual = { truth with HaveAccepted = truth.HaveAccepted.Add reader } }

          if reader = Answering && conn.Answer = Unanswered then
              let rejection = if truth.IsEarly && truth.Rejection.IsNone then Some Timely else truth.Rejection

              { state with
                  Up = state.Up.Add(reader, { conn with Answer = Rejected })
                  Tallies = tally fault state reader (fun counts -> { counts with HasRejection = true })
                  Actual = { truth with HasHarmed = true; Rejection = rejection } }

          if conn.Answer = Rejected && (state.IsRejected || fault = AcknowledgesARejectionFromMemory) then
              { state with Actual = { truth with Rejection = Some Acknowledged } } ]

let private restart (bounds: Bounds) fault (state: State) site =
    let readers, truth = bounds.Readers |> Set.filter (fun reader -> siteOf reader = site), state.Actual
    let isUnreported reader = state.Reports[cellOf fault reader].Awaited > 0 || not (state.Reported.Contains site)
    let unreported = if fault = PromisesToCountUnreportedReaders then Set.empty else Set.filter isUnreported readers
    let losesRejection = readers.Contains Answering && truth.Rejection = Some Timely && fault <> PromisesThatNoRejectionIsLost

    { state with
        Up = Set.foldBack Map.remove readers state.Up
        IsPollerAwaited = state.IsPollerAwaited && not (readers.Contains Poller)
        Tallies = state.Tallies |> Map.map (fun cell counts -> if cell.Site = site then empty else counts)
        Actual =
            { truth with
                Uncounted = truth.Uncounted + unreported
                Restarts = truth.Restarts + 1
                Rejection = if losesRejection then None else truth.Rejection } }

let private countsOf fault (state: State) cell =
    let present = members fault cell state.Up
    let count matches = (Map.filter matches present).Count
    let hasAgreed reader conn = not (givesAnswers reader) || conn.Answer = Accepted || fault = DoesNotWaitForAnswers
    let hasSurvived reader conn = hasAgreed reader conn && (conn.HasBaked || fault = CountsARestartedReaderAtOnce)

    { state.Tallies[cell] with
        Present = present.Count
        Survived = state.Tallies[cell].Survived + count hasSurvived
        Awaited = if state.IsPollerAwaited && cell = cellOf fault Poller then 1 else 0
        Proving = count (fun reader conn -> hasSurvived reader conn && (reader <> Denied || fault = CountsAReaderThatMayNotReject)) }

let private report fault (state: State) site =
    let latest = state.Reports |> Map.map (fun cell counts -> if cell.Site = site then countsOf fault state cell else counts)

    let expected cell previous =
        match fault with
        | KeepsOneMaximumForTheRing when sum cell.Group _.Before latest <= sum cell.Group id state.Expected -> previous
        | KeepsOneMaximumForTheRing
        | ForgetsHowManyReadersThereWere -> latest[cell].Before
        | _ -> max previous latest[cell].Before

    { state with
        Reports = latest
        Reported = state.Reported.Add site
        Expected = Map.map expected state.Expected
        IsRejected = state.IsRejected || Seq.exists _.HasRejection latest.Values
        Fresh = Option.map (Set.add site) state.Fresh }

let private lost (state: State) group =
    let total count = sum group count state.Reports
    min (total _.Gone) (max (total _.Gone - total _.Joined) (total _.GoneAgain))

let private missing (state: State) group = sum group id state.Expected - sum group _.Present state.Reports

let private haveEnoughSurvived (bounds: Bounds) fault (state: State) cell =
    let awaited = if fault = DoesNotWaitForPollers then 0 else sum cell.Group _.Awaited state.Reports
    let all = sum cell.Group id state.Expected + awaited
    (all - sum cell.Group _.Survived state.Reports) * 100 <= bounds.MaxLost * all

let private tick (bounds: Bounds) fault (state: State) isKnown check hasController =
    let up, truth = set state.Up.Keys, state.Actual
    let isHealthy = not bounds.HasCheck || check = Passes || (check = Silent && fault = TakesASilentCheckForAPass)
    let continues = isKnown && (if hasController then isHealthy else fault = BakesWithoutAController)

    { state with
        Up = state.Up |> Map.map (fun _ conn -> { conn with HasBaked = true })
        Fresh = if continues then Some(defaultArg state.Fresh Set.empty) else None
        Outcome = if hasController && check = Fails then Aborted else Baking
        Actual =
            { truth with
                IsEarly = false
                Lived = truth.Lived + up
                Died = truth.Died - up
                Check = check } }

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    let sites = Set.map siteOf bounds.Readers

    let tooMany count =
        state.Expected
        |> Map.exists (fun cell _ -> count state cell.Group * 100 > bounds.MaxLost * sum cell.Group id state.Expected)

    let fails = state.IsRejected || tooMany (if fault = AbortsForMissingReaders then missing else lost)
    let isKnown = state.Reported = sites && not (tooMany missing)
    let hasBaked = state.Fresh |> Option.exists (fun fresh -> fresh = sites || fault = PassesOnAnOldReport)
    let hasProof = bounds.HasCheck || state.Reports |> Map.exists (fun _ c -> c.Proving > 0) || fault = PassesWithoutReaders

    seq {
        if state.Outcome = Baking then
            if fails then
                { state with Outcome = Aborted }
            elif isKnown && hasBaked && hasProof && Seq.forall (haveEnoughSurvived bounds fault state) state.Expected.Keys then
                { state with Outcome = Passed }

            yield! Seq.collect (stepsOfReader bounds fault state) bounds.Readers
            yield! Seq.map (report fault state) sites
            if state.Actual.Restarts < bounds.MaxRestarts then yield! Seq.map (restart bounds fault state) sites

            for check in (if bounds.HasCheck then [ Passes; Fails; Silent ] else [ Silent ]) do
                yield! List.map (tick bounds fault state isKnown check) [ true; false ]
    }

/// The promise: the invariants with their names in TLA+. Each says what must really have happened before an outcome.
let invariants (bounds: Bounds) : (string * (State -> bool)) list =
    let before outcome (holds: Actual -> bool) state = state.Outcome <> outcome || holds state.Actual
    let proves truth reader = isAffected reader && reader <> Denied && (not (givesAnswers reader) || truth.HaveAccepted.Contains reader)
    let readersOfKeys = [ for _, readers in bounds.Readers |> Seq.filter isAffected |> Seq.groupBy keyOf -> set readers ]

    let areEnoughLeft truth (readers: Set<Reader>) =
        Set.exists readers.Contains truth.Uncounted
        || (Set.intersect readers truth.Died).Count * 100 <= bounds.MaxLost * readers.Count

    [ "Proven", before Passed (fun truth -> truth.Check = Passes || Set.exists (proves truth) truth.Lived)
      "NotRejected", before Passed _.Rejection.IsNone
      "NotLost", before Passed (fun truth -> List.forall (areEnoughLeft truth) readersOfKeys)
      "NoFailedCheck", before Passed (fun truth -> truth.Check <> Fails)
      "NoFalseAlarm", before Aborted (fun truth -> truth.HasHarmed || truth.Check = Fails) ]
