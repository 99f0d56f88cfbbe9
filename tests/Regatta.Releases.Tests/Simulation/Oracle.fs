namespace Regatta.Releases.Tests.Simulation

open System.Collections.Generic
open Regatta.Core
open Regatta.Releases.Tests.Simulation.Model
open Regatta.Replication.Tests

/// What a revision should contain.
type internal Expected =
    | Plain of Content
    | Decided of Staged
    | Holds of Held

    member this.Content =
        match this with
        | Plain content -> content
        | Decided state -> state.Keys
        | Holds ring -> ring.Content

    /// Whether this state of a ring records the abort of the other one's release.
    member this.Retracts(other: Expected) =
        match this, other with
        | Holds now, Holds earlier -> now.Fenced.Contains earlier.Release
        | _ -> false

/// What the histories must exercise.
[<RequireQualifiedAccess>]
type internal Seen =
    | Start
    | Rollback
    | Pass
    | Completion
    | EleventhRelease
    | Pause
    | Resume
    | Abort
    | Hotfix
    | PlanChange
    | RefusedStep
    | AcknowledgedAbort
    | Retraction
    | LostCommand
    | LateCommand
    | DoubledCommand
    | SkippedCommand
    | StaleView
    | Kill
    | Election
    | Partition
    | Snapshot
    | PlannedPromotion
    | ForcedPromotion
    | PlainBreak
    | Interruption
    | RecoveredAbort
    | RecoveredHotfix
    | RecoveredRelease
    | CheckedRevision
    | CheckedCache
    | RingChange
    | Relist

/// Knows what every revision of every table should contain, and checks G10. Readers use one name for all tables, so one map holds them all.
[<Sealed>]
type internal Oracle(context: SimulationContext) =
    let revisions = Dictionary<int64, Expected * ChainHash>(dict [ 0L, (Plain Map.empty, ChainHash()) ])
    let held = HashSet<string * int64>()
    // An acknowledged abort binds a ring until its next history break.
    let fences = HashSet<Incarnation * int64 * int64>()
    let fence (ring: AppliedState) release = ring.Incarnation, ring.Break.Revision, release

    member val Counts = Dictionary<Seen, int>()
    member this.Count seen = this.Counts[seen] <- this.Counts.GetValueOrDefault(seen, 0) + 1
    member _.At revision = fst revisions[revision]

    member this.Staged revision =
        match this.At revision with
        | Decided state -> state
        | _ -> failwith $"revision {revision} is not one of the staged table"

    member this.Held revision =
        match this.At revision with
        | Holds ring -> ring
        | _ -> failwith $"revision {revision} is not one of a ring"

    /// A leader site has written a revision. Nothing new is expected of an epoch or a history break.
    member this.Wrote(name: string, before: AppliedState, after: AppliedState, expected: Expected option) =
        let now =
            match expected, this.At before.Revision with
            | Some expected, _ -> expected
            | None, Decided state when after.Break <> before.Break -> Decided { state with Disruption = Some Broken }
            | None, Decided state when state.Phase <> Idle && state.Disruption.IsNone -> Decided { state with Disruption = Some Handover }
            | None, same -> same

        if not (revisions.TryAdd(after.Revision, (now, after.Chain))) then
            context.Blame $"G0: revision {after.Revision} has two meanings"

        match this.At before.Revision, now with
        | Holds earlier, Holds ring ->
            held.Add(name, ring.Release) |> ignore
            if ring.Fenced.Contains earlier.Release then this.Count Seen.Retraction
            if ring.Mark < earlier.Mark then context.Blame $"in order: ring {name} went back to decision {ring.Mark}"

            if fences.Contains(fence after ring.Release) then
                context.Blame $"contained: ring {name} got aborted release {ring.Release}"
        | _ -> ()

    /// A table at any site has reached a revision.
    member this.Shows(table: obj, before: AppliedState, after: AppliedState, content: Content) =
        let expected, chain = revisions[after.Revision]
        this.Count Seen.CheckedRevision
        if after.Revision < before.Revision then context.Blame $"G7: {table} went back to revision {after.Revision}"
        if after.Chain <> chain then context.Blame $"G7: {table} has another history at revision {after.Revision}"
        if content <> expected.Content then context.Blame $"confined: {table} shows %A{content} instead of %A{expected.Content}"

    member _.Passed(ring: string, release: int64) =
        if not (held.Contains(ring, release)) then
            context.Blame $"in order: release {release} passed ring {ring}, which never had it"

    /// The caller has been told that a ring has recorded these aborts.
    member this.Acknowledged(ring: AppliedState, aborted: Set<int64>) =
        fences.UnionWith(Seq.map (fence ring) aborted)

        if aborted.Contains (this.Held ring.Revision).Release then
            context.Blame $"contained: revision {ring.Revision} outlasts its abort"
