/// A transition system of retries, rollbacks and deadlines: a second implementation of tla/ReleaseCourse.tla with the same actions.
/// Both must have the same number of states. See the comments there.
module Regatta.Spec.ReleaseCourse

type Kind =
    | Change
    | Rollback
    | RollbackNow

type Incident =
    | NoTrouble
    | NewController
    | Rejection
    | OldRejection
    | FailedCheck
    | ReadersLeave
    | Silence
    | OneSiteDown
    | AllSitesDown

type Step =
    | Abort
    | Pass
    | Hold

type Completed = { Content: int; IsRolledBack: bool }
type Release = { Kind: Kind; Content: int; Ring: int; Age: int }
type Tick = { Kind: Kind; Ring: int; Incident: Incident; Where: int; Step: Step }

/// Rings start at 1. Completed releases are listed newest first.
type State =
    { Completed: Completed list
      Release: Release option
      Rings: int list
      Blocked: Set<int>
      Bad: Set<int>
      HasReturned: bool
      RollbackTargets: Set<int>
      Waited: int
      Last: Tick option }

    member state.Stable = state.Completed.Head.Content

type Bounds = { LastRing: int; Deadline: int }

/// The injectable bugs.
type Fault =
    | Nothing
    | IgnoresAnUnknownEarlierRing
    | PassesARingWithoutSites
    | ForgetsWhatFailed
    | ForgetsWhatWasRolledBack
    | AbortsARollback
    | ReturnsToARolledBackRelease
    | ReplacesByAPlainAbort
    | GoesFurtherBackEachTime
    | WantsProofForARollback
    | WaitsForADeadSite
    | AbortsWhenReadersLeaveLater
    | AbortsAtTheDeadline
    | RestartsTheDeadline

let private isFailure incident = incident = Rejection || incident = OldRejection || incident = FailedCheck
let private entering kind content ring = Some { Kind = kind; Content = content; Ring = ring; Age = 0 }
let private completed content = { Content = content; IsRolledBack = false }
let private isReportedAsStuck (bounds: Bounds) (release: Release) = release.Age = bounds.Deadline

let initial (bounds: Bounds) =
    [ { Completed = [ completed 2; completed 1 ]
        Release = None
        Rings = List.replicate bounds.LastRing 2
        Blocked = Set.empty
        Bad = Set.empty
        HasReturned = false
        RollbackTargets = Set.empty
        Waited = 0
        Last = None } ]

let private decide (next: Release option) (state: State) =
    let targets =
        [ for ring in 1 .. state.Rings.Length do
              match next with
              | Some release when ring <= release.Ring -> release.Content
              | _ -> state.Stable ]

    { state with
        Release = next
        Rings = targets
        HasReturned = state.HasReturned || List.exists2 (fun held target -> target <> held && state.Bad.Contains target) state.Rings targets
        Waited = 0
        Last = None }

let private markBad contents forgets (state: State) =
    { state with
        Bad = state.Bad + contents
        Blocked = if forgets then state.Blocked else state.Blocked + contents }

let private rollBack (bounds: Bounds) fault (state: State) kind =
    let isTarget (earlier: Completed) =
        (not earlier.IsRolledBack || fault = ReturnsToARolledBackRelease)
        && (earlier.Content <> state.Stable || fault <> GoesFurtherBackEachTime)

    let target = (state.Completed.Tail |> List.tryFind isTarget |> Option.defaultValue (List.last state.Completed)).Content
    let replaced = state.Release |> Option.filter _.Kind.IsChange |> Option.map _.Content |> Option.toList

    let ring =
        match state.Release with
        | _ when kind = RollbackNow -> bounds.LastRing
        | Some release when fault <> ReplacesByAPlainAbort -> release.Ring
        | _ -> 1

    [ if target <> state.Stable || state.Release.IsSome then
          { state with
              Completed = { Content = state.Stable; IsRolledBack = target <> state.Stable } :: state.Completed.Tail
              RollbackTargets = state.RollbackTargets.Add target }
          |> markBad (Set.remove target (set (state.Stable :: replaced))) (fault = ForgetsWhatWasRolledBack)
          |> decide (entering kind target ring) ]

let private stepOfChange (bounds: Bounds) fault (release: Release) incident where =
    match incident with
    | _ when isFailure incident -> Abort
    | ReadersLeave when where = release.Ring || fault = AbortsWhenReadersLeaveLater -> Abort
    | _ when isReportedAsStuck bounds release && fault = AbortsAtTheDeadline -> Abort
    | _ when where < release.Ring && fault = IgnoresAnUnknownEarlierRing -> Pass
    | NoTrouble -> Pass
    | OneSiteDown when fault <> WaitsForADeadSite -> Pass
    | AllSitesDown when where = bounds.LastRing || fault = PassesARingWithoutSites -> Pass
    | _ -> Hold

let private stepOfRollback (bounds: Bounds) fault (release: Release) incident where =
    let isHeld = incident = Rejection || (incident <> NoTrouble && fault = WantsProofForARollback)

    if isFailure incident && fault = AbortsARollback then Abort
    elif isHeld && where = release.Ring && release.Ring < bounds.LastRing then Hold
    else Pass

let private tick (bounds: Bounds) fault (state: State) (release: Release) where incident =
    let count ticks = min (ticks + 1) bounds.Deadline

    let step =
        if release.Kind = Change then
            stepOfChange bounds fault release incident where
        else
            stepOfRollback bounds fault release incident where

    let after =
        match step with
        | Abort -> state |> markBad (set [ release.Content ]) (fault = ForgetsWhatFailed) |> decide None
        | Pass when release.Ring < bounds.LastRing -> decide (entering release.Kind release.Content (release.Ring + 1)) state
        | Pass -> decide None { state with Completed = completed release.Content :: state.Completed }
        | Hold ->
            let age = if incident = NewController && fault = RestartsTheDeadline then 0 else count release.Age
            { state with Release = Some { release with Age = age }; Waited = count state.Waited }

    { after with
        Last =
            Some
                { Kind = release.Kind
                  Ring = release.Ring
                  Incident = incident
                  Where = where
                  Step = step } }

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    seq {
        yield! List.collect (rollBack bounds fault state) [ Rollback; RollbackNow ]

        match state.Release with
        | None ->
            for content in state.Bad.Add 3 - state.Blocked.Add state.Stable do
                decide (entering Change content 1) { state with RollbackTargets = Set.empty }
        | Some release ->
            yield! List.map (tick bounds fault state release release.Ring) [ NoTrouble; NewController ]

            for incident in [ Rejection; OldRejection; FailedCheck; ReadersLeave; Silence; OneSiteDown; AllSitesDown ] do
                for where in 1 .. release.Ring do
                    tick bounds fault state release where incident
    }

/// The invariants with their names in TLA+.
let invariants (bounds: Bounds) : (string * (State -> bool)) list =
    let wasHealthy last =
        last.Incident = NoTrouble
        || last.Incident = OneSiteDown
        || (last.Incident = AllSitesDown && last.Where = bounds.LastRing)

    let after step (holds: Tick -> bool) state = state.Last |> Option.forall (fun last -> last.Step <> step || holds last)

    let rollbackProceeds state =
        after Abort _.Kind.IsChange state
        && after Hold (fun last -> last.Kind = Change || (last.Kind = Rollback && last.Incident = Rejection)) state
        && state.Release
           |> Option.forall (fun release -> release.Kind <> RollbackNow || List.forall state.RollbackTargets.Contains state.Rings)

    let completesOrIsStuck state =
        after Abort (fun last -> isFailure last.Incident || (last.Incident = ReadersLeave && last.Where = last.Ring)) state
        && after Hold (wasHealthy >> not) state
        && (state.Waited < bounds.Deadline || Option.exists (isReportedAsStuck bounds) state.Release)

    [ "EveryRingCounts", after Pass (fun last -> last.Kind <> Change || wasHealthy last)
      "BadNeverReturns", (fun state -> not state.HasReturned)
      "IdempotentRollback", (fun state -> state.RollbackTargets.Count <= 1)
      "RollbackProceeds", rollbackProceeds
      "CompletesOrIsStuck", completesOrIsStuck ]
