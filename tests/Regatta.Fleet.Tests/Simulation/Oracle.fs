namespace Regatta.Fleet.Tests.Simulation

open System
open System.Collections.Generic
open Regatta.Core
open Regatta.Replication.Tests

/// Each disables one rule by changing the input or the output of the production code.
type PlantedBug =
    | NoBug
    | LeavesOutARevision
    | MakesItsOwnWatermarks
    | CoversAStuckTable
    | CountsFromTheAnswer
    | IgnoresEpochs
    | ReportsItsLag
    | MovesWithoutATrace
    | OffersStaleTablesAsFresh
    | NeverRepeatsATrace
    | NeverReturns
    | TakesIdleForStale

type Violation =
    | WrongHistory
    | LostWriteSpreads
    | FalseAlarm
    | BoundTooLow
    | Cycle
    | SlowMove
    | IdleCost
    | NoConvergence

/// What a run must include to show anything.
[<RequireQualifiedAccess>]
type Seen =
    | Write
    | Batch
    | Snapshot
    | Surplus
    | Bound
    | Move
    | RefusedCycle
    | RefusedTable

/// Knows every state that a leader site has had, by its chain hash, and judges the states of all sites.
[<Sealed>]
type internal Oracle(context: SimulationContext) =
    let revisions = Dictionary<ChainHash, int64>()
    let outdatedAt = Dictionary<ChainHash, int64>()
    let forks = ResizeArray<SiteEpoch * AppliedState>()
    let counts = Dictionary<Seen, int>()
    let violations = Dictionary<Violation, string>()

    /// By the replaced epoch: from the forced promotion to the last watermark of the replaced site. Then two sites accept writes.
    let splits = Dictionary<SiteEpoch, int64 * int64>()

    member _.Counts = Map [ for KeyValue(seen, count) in counts -> seen, count ]

    /// The first of each kind.
    member _.Violations = Map [ for KeyValue(kind, text) in violations -> kind, text ]

    member _.Count(seen: Seen) = counts[seen] <- counts.GetValueOrDefault(seen, 0) + 1

    member _.Blame(kind: Violation, what: string) =
        if violations.TryAdd(kind, $"after %.3f{context.Time.Now.TotalSeconds} s: {what}") then context.Blame what

    member this.Wrote(before: AppliedState, after: AppliedState) =
        let now = context.Time.GetTimestamp()
        this.Count Seen.Write
        revisions[after.Chain] <- after.Revision
        outdatedAt.TryAdd(before.Chain, now) |> ignore

        if after.Epoch <> before.Epoch && after.Epoch.IsForced then
            forks.Add(after.Epoch, before)
            splits[before.Epoch] <- (now, now)

    /// The leader site of this epoch makes a watermark.
    member _.Confirms(epoch: SiteEpoch) = if splits.ContainsKey epoch then splits[epoch] <- (fst splits[epoch], context.Time.GetTimestamp())

    /// Whether a state has writes that were lost by a promotion up to this epoch.
    member _.IsLost(state: AppliedState, upTo: int64) =
        forks.Exists(fun (epoch, kept) ->
            epoch.Number <= upTo
            && state.Incarnation = kept.Incarnation
            && state.Epoch.Number < epoch.Number
            && state.Revision > kept.Revision)

    /// The chain hash covers every change, so a revision that is missed or repeated shows here.
    member this.Pulled(who: string, known: SiteEpoch, before: AppliedState, after: AppliedState) =
        if this.IsLost(before, after.Epoch.Number) then this.Count Seen.Surplus

        if after.Revision < before.Revision || revisions.GetValueOrDefault(after.Chain, 0L) <> after.Revision then
            this.Blame(WrongHistory, $"{who} went from revision {before.Revision} to a revision {after.Revision} that does not follow it")
        elif this.IsLost(after, known.Number) then
            this.Blame(LostWriteSpreads, $"{who} took the lost revision {after.Revision} in epoch {known.Number}")

    /// A site claims that a state has all writes before a timestamp.
    member this.Claims(who: string, state: AppliedState, timestamp: int64) =
        this.Count Seen.Bound
        let outdated = outdatedAt.GetValueOrDefault(state.Chain, Int64.MaxValue)

        if timestamp > outdated && not (splits.Values |> Seq.exists (fun (first, last) -> first <= timestamp && timestamp <= last)) then
            this.Blame(BoundTooLow, $"the bound of {who} at revision {state.Revision} is {TimeSpan(timestamp - outdated)} too low")
