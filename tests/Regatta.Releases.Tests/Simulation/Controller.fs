namespace Regatta.Releases.Tests.Simulation

open Regatta.Core
open Regatta.Protocol.Peer
open Regatta.Replication.Tests
open Regatta.Server.Catalogue
open Regatta.Server.Releases.Steps
open Regatta.Testing.Tables

/// Does at one site what Decisions, RingUpdates and RingTables do around the pure steps. It has no state, so every call stands for
/// another node, with its own views. Calls overlap, and may be killed whenever they wait.
[<Sealed>]
type internal Controller(context: SimulationContext, oracle: Oracle, site: Site, bug: PlantedBug) =
    let table = site.Table
    let read (copy: MemoryTableStore) = new StagedView(copy, (copy :> ITableStore).Applied.Incarnation)
    let decisionOf (view: StagedView) : Decision = nonNull (view.ReadDecision())
    let later action = if context.Happens 10 then oracle.Count Seen.Kill else context.After(context.While 100, action)
    let ringOf (target: RingTarget) = site.Rings.TryFind target.Name |> Option.filter (fun ring -> ring.Applied.Staging.Slot = target.Slot)

    let readRing (decision: Decision) (ring: Replica) =
        let copy = ring.Lagging()
        if bug = SendsOlderDecision then PlantedBug.misread copy (fun state -> state.Mark <- 0L)

        if bug = AbortsWithoutFence then
            PlantedBug.misread copy (fun state ->
                state.Aborted.Clear()
                state.Aborted.AddRange decision.Aborted)

        read copy

    let agrees (decision: Decision) target =
        ringOf target
        |> Option.exists (fun ring ->
            use view = readRing decision ring

            RingCommands.Agrees(view.ReadRingState(), decision, target)
            && view.Epoch = table.Applied.Epoch
            && table.Applied.Break.Revision = decision.HistoryBreak)

    let updateRings () =
        use view = read (table.Lagging())
        let decision, state = decisionOf view, oracle.Staged view.Keys.Revision

        for target in decision.Rings do
            for ring in ringOf target |> Option.filter site.Accepts |> Option.toList do
                use held = readRing decision ring

                match RingCommands.Update(view, decision, target, held, context.Time.GetUtcNow()) with
                | null -> ()
                | command -> ring.Propose(command, Some(Holds(Model.holding decision.Mark state.Targets[target.Name] state)), ignore)

    /// Acknowledges an abort once all rings agree.
    let rec acknowledge attempts (decision: Decision) aborted () =
        if Seq.forall (agrees decision) decision.Rings then
            oracle.Count Seen.AcknowledgedAbort

            for ring in decision.Rings |> Seq.choose ringOf |> Seq.filter site.Accepts do
                oracle.Acknowledged(ring.Applied, aborted)
        elif attempts > 0 then
            later (acknowledge (attempts - 1) decision aborted)

    let commit (next: NextDecision) (before: Model.Staged) (after: Model.Staged) (seen: Seen list) =
        let finish outcome =
            if outcome = Some true then
                context.Tell(fun () -> $"{table}: %+A{seen}, %+A{after.Phase}, stable {after.Stable}, %0A{after.Targets}")
                List.iter oracle.Count seen
                later updateRings
                if List.contains Seen.Abort seen then later (acknowledge 10 next.Decision (after.Aborted - before.Aborted))

        table.Propose(next.ToCommand(), Some(Decided after), finish)

    let recover (next: NextDecision) (state: Model.Staged) =
        let readLatest (ring: Replica) =
            let copy = ring.Latest()
            if bug = RecoveryIgnoresAborts then PlantedBug.misread copy _.Aborted.Clear()
            if bug = RecoveryIgnoresHotfixes then PlantedBug.misread copy _.Hotfixes.Clear()
            read copy

        let planned = next.Decision.Rings |> Seq.choose ringOf |> List.ofSeq

        let aborted =
            [ for ring in site.Rings.Values do
                  yield! (readLatest ring).ReadRingState().Aborted ]

        next.Recover(readOnlyDict [ for ring in planned -> ring.Name, readLatest ring ], aborted, site.HighestRevision)

        let held = [ for ring in planned -> ring.Name, oracle.Held ring.Revision ]
        let merged = Model.merge (List.map snd held) [ for ring in site.Rings.Values -> oracle.Held ring.Revision ] state
        let after = if next.NeedsRecovery then merged else Model.interrupt held merged

        [ if after.Aborted <> state.Aborted then Seen.RecoveredAbort
          if after.Fixes <> state.Fixes then Seen.RecoveredHotfix
          if after.Candidates.Count > merged.Candidates.Count then Seen.RecoveredRelease
          if after.Phase = Model.Interrupted then Seen.Interruption ]
        |> commit next state after

    /// Reads the latest decision, and either recovers or continues.
    let decide (actor: string | null) (proceed: NextDecision -> Model.Staged -> unit) =
        if site.Accepts table then
            use view = read (table.Latest())
            let next, state = NextDecision(view, Actor(actor, "", context.Time.GetUtcNow())), oracle.Staged table.Revision

            if next.NeedsRecovery <> state.Disruption.IsSome then context.Blame $"recovery: {table} misjudges whether it needs one"
            elif not next.NeedsRecovery then proceed next state
            elif Array.forall site.Accepts site.Tables then recover next state

    let fork (target: RingTarget) =
        let copy, epoch, state = table.Store.State, site.Epoch, oracle.Staged table.Revision

        later (fun () ->
            if site.Epoch = epoch && site.Accepts table && not (site.Rings.ContainsKey target.Name) then
                let ring = site.AddRing(target.Name, context.Random.NextInt64(2L, 1L <<< 30))
                ring.Store.CopyFrom copy
                use view = read ring.Store
                ring.Apply(RingCommands.Fork(view, target.Slot), Some(Holds(Model.holding 0L state.Stable state))) |> ignore)

    member _.Site = site
    member _.Agrees(decision, target) = agrees decision target

    /// `step` changes the decision, and returns the expected state and what it has exercised. None commits nothing.
    member _.Decide(isPerson: bool, step: NextDecision -> Model.Staged -> (Model.Staged * Seen list) option) =
        decide (if isPerson then "alice" else null) (fun next state ->
            step next state |> Option.iter (fun (after, seen) -> commit next state after seen))

    /// One pass of the background work: recovers, creates and deletes rings, and updates them.
    member _.Reconcile() =
        decide null (fun next _ ->
            site.Rings.Values |> Seq.except (Seq.choose ringOf next.Decision.Rings) |> Seq.iter site.DeleteRing
            next.Decision.Rings |> Seq.filter (ringOf >> Option.isNone) |> Seq.iter fork)

        updateRings ()
