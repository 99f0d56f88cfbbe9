namespace Regatta.Releases.Tests.Simulation

open System
open Google.Protobuf
open Regatta.Core
open Regatta.Protocol.V1Ext
open Regatta.Replication.Tests
open Regatta.Server
open Regatta.Server.Catalogue
open Regatta.Server.Releases.Steps

/// Takes random steps, each in both the production code and the model. No value is written twice.
[<Sealed>]
type internal Operator(context: SimulationContext, oracle: Oracle, bug: PlantedBug) =
    let hotfixes = ResizeArray<string * Model.Fix>()
    let mutable draft: Model.Content = Map.empty
    let mutable writes = 0
    let utf8 (text: string) = ByteString.CopyFromUtf8 text

    let edit () =
        writes <- writes + 1
        let key, value = context.Choose Model.keys, (if context.Random.Next 5 = 0 then None else Some $"v{writes}")
        draft <- Model.write key value draft
        key, value

    let compareDraft (table: StagedView) =
        let store = Regatta.Testing.Tables.MemoryTableStore(Incarnation()) :> ITableStore
        let header, applied = RecordHeader(), AppliedState(1L, 1L, 1L, Incarnation(), ChainHash())
        use batch = store.NewBatch()

        for KeyValue(key, value) in draft do
            batch.Put((utf8 key).Span, &header, (utf8 value).Span)

        store.Write(batch, &applied)
        ContentChanges.Between(table.Keys, store.Latest)

    let planOf rings =
        let plan = ReleasePlan()
        plan.Rings.AddRange [ for name in rings -> RingPlan(Name = name, Approve = (name = Model.guarded)) ]
        plan

    /// The code must refuse exactly the steps that the model refuses.
    let attempt (seen: Seen) (step: unit -> unit) (expected: Model.Staged option) =
        try
            step ()
            if expected.IsNone then context.Blame $"steps: %+A{seen} should have been refused"
        with :? ServerException as e ->
            oracle.Count Seen.RefusedStep
            if expected.IsSome then context.Blame $"steps: %+A{seen} was refused: {e.Message}"

        expected |> Option.map (fun after -> after, [ seen ])

    let insist (next: NextDecision) (changes: ResizeArray<ValueChange>) () =
        next.Start(Release(IsInsisted = true), changes, Regatta.Protocol.Peer.KeptEvidence())

    let start (next: NextDecision) state =
        for _ in 0 .. context.Random.Next 3 do
            edit () |> ignore

        attempt Seen.Start (insist next (compareDraft next.Table)) (Model.start next.Decision.Mark draft state)

    let rollback (next: NextDecision) (state: Model.Staged) =
        let target, earlier = context.Choose(Array.ofList state.Completed.Tail)
        let struct (_, changes) = ContentChanges.OfRollback(next.Table, next.Decision, target)

        let apply content (change: ValueChange) =
            Model.write (change.Key.ToStringUtf8()) (if change.HasAfter then Some(change.After.ToStringUtf8()) else None) content

        let content = Seq.fold apply state.Keys changes

        for key in Model.keys do
            let isLaterHotfix (fixedKey, fix: Model.Fix) = fixedKey = key && fix.Id > target && fix.Value = content.TryFind key

            let isRight =
                match state.Fixes.TryFind key with
                | Some fix -> content.TryFind key = fix.Value
                // Undoing the release that ended a hotfix brings the hotfix's value back.
                | None -> content.TryFind key = earlier.TryFind key || hotfixes |> Seq.exists isLaterHotfix

            if not isRight then context.Blame $"confined: the rollback to release {target} sets {key} to {content.TryFind key}"

        attempt Seen.Rollback (insist next changes) (Model.start next.Decision.Mark content state)

    let pass (controller: Controller) isPerson (next: NextDecision) (state: Model.Staged) =
        let current = next.Decision.Rings |> Seq.tryFind (fun ring -> ring.Name = next.Decision.Ring)

        let outcome (after: Model.Staged, seen) =
            oracle.Passed(current.Value.Name, state.Current)

            if after.Stable = state.Stable then after, seen
            elif state.Completed.Length < 10 then after, [ Seen.Completion ]
            else after, [ Seen.Completion; Seen.EleventhRelease ]

        if isPerson && List.contains (next.Decision.Ring, Model.guarded) (List.pairwise state.Rings) then next.Approve()
        if bug = LaterStepLosesHotfix then next.Decision.Hotfixes.Clear()

        if bug = PassesBeforeRingHasRelease || current |> Option.forall (fun ring -> controller.Agrees(next.Decision, ring)) then
            attempt Seen.Pass next.Pass (Model.pass isPerson state) |> Option.map outcome
        else
            None

    let hotfix (next: NextDecision) state =
        let key, value = edit ()
        let fix = Hotfix(Key = utf8 key)
        value |> Option.iter (fun value -> fix.Value <- utf8 value)
        let expected: Model.Fix = { Id = next.Decision.Mark; Value = value }
        hotfixes.Add(key, expected)
        next.Hotfix([ fix ], 0L)
        Some(Model.hotfix state key expected, [ Seen.Hotfix ])

    let replan (controller: Controller) (next: NextDecision) state =
        let rings = [ "a"; "b"; "c"; "d" ] |> List.randomSampleWith context.Random (context.Random.Next(2, 4))
        attempt Seen.PlanChange (fun () -> next.SetPlan("flags", planOf rings, controller.Site.HighestRevision)) (Model.plan rings state)

    /// Writes to an ordinary table, and stages it.
    member _.Init(table: Replica) =
        for key in Array.take 3 Model.keys do
            draft <- draft.Add(key, "v0")
            table.Apply(PutCommand((utf8 key).Memory, (utf8 "v0").Memory, false), Some(Plain draft)) |> ignore

        use view = new StagedView(table, table.Incarnation)
        let next, rings = NextDecision(view, Actor("alice", "", DateTimeOffset.UnixEpoch)), [ "a"; "b"; "c" ]
        next.SetPlan("flags", planOf rings, table.Revision)
        table.Apply(next.ToCommand(), Some(Decided(Model.init next.Decision.Mark rings draft))) |> ignore

    member _.Start(controller: Controller) = controller.Decide(true, start)
    member _.Hotfix(controller: Controller) = controller.Decide(true, hotfix)

    /// Usually moves a release forward. Any other step can come in any phase.
    member _.Step(controller: Controller) =
        let isPerson = context.Random.Next 3 > 0

        let choose (next: NextDecision) (state: Model.Staged) =
            match context.Random.Next 50, state.Phase with
            | (0 | 1 | 2 | 3 | 4), _ -> attempt Seen.Abort next.Abort (Model.abort state)
            | (5 | 6 | 7 | 8 | 9), _ -> hotfix next state
            | 10, _ -> attempt Seen.Pause next.Pause (Model.pause state)
            | (11 | 12 | 13), _ -> replan controller next state
            | 14, _ -> start next state
            | 15, _ -> pass controller isPerson next state
            | 16, _
            | _, (Model.Paused _ | Model.Interrupted) -> attempt Seen.Resume next.Resume (Model.resume state)
            | dice, Model.Idle -> if dice < 25 && state.Completed.Length > 1 then rollback next state else start next state
            | _ -> pass controller isPerson next state

        controller.Decide(isPerson, choose)
