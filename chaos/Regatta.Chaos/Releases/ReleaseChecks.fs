/// Checks G10 (Confined, In order and Contained) against what clients saw. Pure.
module Regatta.Chaos.Releases.ReleaseChecks

open Regatta.Chaos.Operators
open Regatta.Chaos.Releases.RingChecks

/// The content that the table had when it was staged.
let initial = { Number = 0; Version = 0 }

/// The actions that may have affected a reading.
let private priorActions (run: Timeline) (reading: Reading) =
    run.Actions |> List.filter (fun action -> not (precedes reading.Period action.Time))

/// The releases that a reading may show. There are several after a rollback.
let private candidates (run: Timeline) (reading: Reading) =
    [ if reading.Version = 0 then initial
      for action in priorActions run reading do
          match action.Act with
          | Admitted(release, 0) when release.Version = reading.Version -> release
          | _ -> () ]

let private isAdmitted (run: Timeline) (reading: Reading) (release: Release) =
    let priorActions = priorActions run reading
    let actionsOf act = priorActions |> List.filter (fun action -> action.Act = act)
    let hasBaked (start: Action) = reading.Period.Ended - start.Time.Began >= int64 run.Bake.TotalMicroseconds
    let isPaused = List.exists _.IsAcknowledged (actionsOf (Paused(release, 0))) && (actionsOf (Resumed release)).IsEmpty

    // A rollback may pass any ring by itself, and starts in all rings of the release that it replaces.
    release = initial
    || release.IsRollback
    || not (actionsOf (Admitted(release, reading.Ring))).IsEmpty
    || (reading.Ring = 1 && List.exists hasBaked (actionsOf (Admitted(release, 0))) && not isPaused)

/// For each acknowledged action and each ring, the first linearizable read after it. From that revision on, the ring reflects the action.
let private fences (run: Timeline) =
    let reads = List.filter (isLinearizable run) run.Readings

    [ for action in List.filter _.IsAcknowledged run.Actions do
          for _, later in reads |> List.filter (fun read -> precedes action.Time read.Period) |> List.groupBy _.Ring do
              action, later |> List.minBy _.Listing.Revision ]

/// Whether a node of some kind had shown the revision of a fence before a period.
let private hadApplied (run: Timeline) (fence: Reading) (period: Period) (matches: Reading -> bool) =
    run.Readings
    |> List.exists (fun seen -> precedes seen.Period period && isAtOrAfter fence seen && not seen.Source.IsGlobalRead && matches seen)

/// Applies both limits of Contained: a node may lag until it has applied the abort, and a forced promotion of a site without it may lose it.
let private isRetracted (run: Timeline) (reading: Reading) (release: Release) (action: Action, fence: Reading) =
    // A node that restarts may serve older data until it has a majority.
    let isSameProcess (seen: Reading) =
        seen.Node = reading.Node
        && priorActions run reading |> List.forall (fun kill -> kill.Act <> Killed seen.Node || precedes kill.Time seen.Period)

    action.Act = Aborted release
    && fence.Ring = reading.Ring
    && (isAtOrAfter fence reading || hadApplied run fence reading.Period isSameProcess)
    && lossyPromotions run action.Time reading.Period
       |> List.forall (fun (site, promotion) -> hadApplied run fence promotion (fun seen -> seen.Node.Site = site))

let private isSuperseded (run: Timeline) (reading: Reading) (release: Release) (action: Action, fence: Reading) =
    match action.Act with
    | Completed later ->
        later.Number > release.Number && isAtOrAfter fence reading && (lossyPromotions run action.Time reading.Period).IsEmpty
    | _ -> false

/// Finds the readings that no release explains, each with the part of G10 that it violates.
let private unexplained (run: Timeline) =
    let fences = fences run

    [ for reading in run.Readings do
          let started = candidates run reading
          let current = started |> List.filter (fun release -> not (List.exists (isSuperseded run reading release) fences))
          let admitted = List.filter (isAdmitted run reading) current

          if reading.Listing.Content.Remove(Flags.hotfixKey).Remove Flags.busyKey <> Flags.content reading.Version then
              "confined", $"{reading} is not one complete version"
          elif reading.Hotfix > 0 && priorActions run reading |> List.forall (fun action -> action.Act <> Hotfixed reading.Hotfix) then
              "confined", $"{reading} shows a hotfix that nobody had sent"
          elif started.IsEmpty then
              "confined", $"{reading} shows a draft"
          elif current.IsEmpty then
              "confined", $"{reading} shows a release that a later one had replaced"
          elif admitted.IsEmpty then
              "in order", $"{reading} shows a release that had not passed the previous ring"
          elif admitted |> List.forall (fun release -> List.exists (isRetracted run reading release) fences) then
              "contained", $"{reading} shows a release after its abort" ]

/// The linearizable reads that lack a release, although their ring had it by the end of a period and nothing took it away.
let private readsMissing (run: Timeline) (release: Release) (ring: int) (since: Period) =
    // If a forced promotion loses the completion of a release, aborting a later one retracts both.
    let mayRetract (action: Action) =
        match action.Act with
        | Aborted other -> other = release || (other.Number > release.Number && isSplit run { action.Time with Began = since.Began })
        // Only the reply says which release a rollback has replaced.
        | Admitted(other, 0) -> other.IsRollback && not action.IsAcknowledged
        | _ -> false

    run.Readings
    |> List.filter (fun read ->
        read.Ring = ring
        && precedes since read.Period
        && isLinearizable run read
        && candidates run read |> List.forall (fun seen -> seen.Number < release.Number)
        && not (List.exists mayRetract (priorActions run read))
        && (lossyPromotions run since read.Period).IsEmpty)

/// In order: by the time a ring shows a release, the previous ring has it.
let private skippedRings (run: Timeline) =
    [ for first in run.Readings |> List.distinctBy (fun reading -> reading.Ring, reading.Version) do
          match candidates run first with
          | [ release ] when not (isSplit run { first.Period with Began = 0L }) ->
              for read in readsMissing run release (first.Ring - 1) first.Period do
                  $"{read} lacks the release of {first}"
          | _ -> () ]

/// G1: acknowledged steps stay in effect.
let private durability (run: Timeline) =
    // A hotfix that reached only the draft is released like any other write, so a rollback can undo it.
    let isUncertainHotfix (read: Reading) (action: Action) =
        action.Act.IsHotfixed && not (action.IsAcknowledged && (lossyPromotions run action.Time read.Period).IsEmpty)

    [ for action in List.filter _.IsAcknowledged run.Actions do
          match action.Act with
          | Admitted(release, ring) ->
              for read in readsMissing run release ring action.Time do
                  $"{read} lacks release {release.Number}"
          | Hotfixed number ->
              for read in run.Readings do
                  if read.Hotfix < number && precedes action.Time read.Period && isLinearizable run read then
                      if not (List.exists (isUncertainHotfix read) (priorActions run read)) then $"{read} lacks hotfix {number}"
          | _ -> () ]

/// All violations, each with the name of its check.
let findings (run: Timeline) : (string * string) list =
    let checks =
        [ "in order", skippedRings
          "durability", durability
          "revisions", revisions
          "site reads", siteReads
          "sessions", sessions
          "staleness", staleness
          "global reads", globalReads
          "watches", watches
          "caches", caches ]

    unexplained run @ (checks |> List.collect (fun (name, check) -> [ for message in check run -> name, message ]))

/// Whether a reader saw a release that only a completed bake explains.
let hasAutomaticPass (run: Timeline) =
    let manual = { run with Bake = System.TimeSpan.FromDays 1.0 }

    run.Readings
    |> List.exists (fun reading -> reading.Ring = 1 && not (List.exists (isAdmitted manual reading) (candidates run reading)))

/// What a run failed to exercise. Any entry makes it void.
let coverageGaps (run: Timeline) =
    let requirements: (string * (Reading -> bool)) list =
        [ "LOCAL read", _.Source.IsLocalRead
          "SITE read", _.Source.IsSiteRead
          "GLOBAL read", _.Source.IsGlobalRead
          "read in a session", _.Session.IsSome
          "staleness bound", _.Staleness.IsSome ]

    let showsRelease (entry: Entry) =
        match entry.Event with
        | Published(_, listing, _) -> Flags.number Flags.versionKey listing > 0
        | _ -> false

    [ for (what, matches), (ring, name) in List.allPairs requirements (List.indexed Flags.rings) do
          if not (run.Readings |> List.exists (fun reading -> reading.Ring = ring && matches reading)) then
              $"no {what} in ring {name}"
      if not (run.Readings |> List.exists (fun reading -> reading.Source.IsWatched && reading.Version > 0)) then
          "no watch delivered a release"
      if not (List.exists showsRelease run.Published) then "no library cache showed a release"
      if not (run.Actions |> List.exists (fun action -> action.Act.IsAborted && action.IsAcknowledged)) then
          "no abort was acknowledged" ]
