namespace Regatta.Chaos.Releases

open System
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Protocol.Channels
open Regatta.Protocol.V1Ext

/// Takes steps at any node of the leader site, and records them. Each call but a rollback names its release and ring, or its draft
/// revision, so that it has only one possible effect, even if it arrives late. Not thread-safe.
type ReleaseOperator(context: ReleaseContext, rng: Random) =
    let sites, recorder = context.Sites, context.Recorder
    let mutable counter = 0
    let mutable isInitialized = false
    let mutable stable = ReleaseChecks.initial
    let anyNode () = Nemesis.pick rng sites.LeaderNodes
    let api (node: NodeId) = StagedTable.releases sites node

    let nextNumber () =
        counter <- counter + 1
        counter

    let plan =
        // The caches end their watches all the time, which must not abort a release. The readers still give the proof for a bake.
        let plan = ReleasePlan(Thresholds = ReleaseThresholds(MaxLostWatchersPercent = 100u))
        plan.HotfixKeys.Add(Calls.bytes Flags.hotfixKey)

        for index, name in List.indexed Flags.rings do
            let ring = RingPlan(Name = name, BakeMs = (if index = 0 then uint64 recorder.Bake.TotalMilliseconds else 3_600_000UL))
            if index < 2 then ring.Sites.Add(NodeId.siteName (List.findIndex ((=) index) context.Rings))
            if index = 2 then ring.Approve <- true
            plan.Rings.Add ring

        plan

    /// Stages the table while a client writes to it.
    let init (node: NodeId) : Task =
        task {
            let staging =
                (api node).InitAsync(InitReleasesRequest(Table = Flags.table, Plan = plan), Calls.withTimeout 8.0 "").ResponseAsync

            let writer: ITableClient = V1Table(sites.Endpoint node, Flags.table, "")
            let mutable isWritable = true

            while isWritable && not staging.IsCompleted do
                let! written = Calls.tryCall (fun () -> writer.Put(Flags.busyKey, string recorder.Now))
                isWritable <- written.IsSome

            let! _ = staging
            isInitialized <- true
        }

    let bake (node: NodeId) : Task =
        task {
            let deadline = recorder.Now + 15_000_000L
            let mutable isBaking = true

            while isBaking && recorder.Now < deadline do
                do! Wait.pause ()
                let! status = StagedTable.status sites node
                isBaking <- status |> Option.exists (fun status -> status.Ring = Flags.rings.Head)
        }

    let rollbackTargets (status: ReleaseStatus) =
        [ for release in status.Releases do
              let isOther = (StagedTable.identify status release.Id).Version <> stable.Version
              if isOther && not release.IsRolledBack && release.State = V1Ext.Release.Types.State.Completed then release.Id ]

    /// The step itself if it is possible now, or else one that leads towards it.
    let rec stepTowards (step: ReleaseStep) (status: ReleaseStatus) =
        let isApproved = status.IsApproved || (StagedTable.identify status status.Release).IsRollback

        match step, status.Phase with
        | (ReleaseStep.Init | ReleaseStep.Draft | ReleaseStep.Hotfix), _ -> step
        | ReleaseStep.Rollback, _ when (rollbackTargets status).IsEmpty -> stepTowards ReleaseStep.Promote status
        | ReleaseStep.Rollback, _ -> step
        | _, ReleasePhase.Idle -> ReleaseStep.Start
        | (ReleaseStep.Start | ReleaseStep.Abort), _ -> ReleaseStep.Abort
        | _, ReleasePhase.Interrupted
        | _, ReleasePhase.Paused -> ReleaseStep.Resume
        | ReleaseStep.Resume, _ -> ReleaseStep.Pause
        | ReleaseStep.Bake, _ when status.Ring <> Flags.rings.Head -> ReleaseStep.Abort
        | ReleaseStep.Promote, _ when status.Ring = Flags.rings[1] && not isApproved -> ReleaseStep.Approve
        | _ -> step

    /// A rollback replaces the release in progress. It starts nothing if the same rollback is running or done.
    let rollBack (request: RollbackRequest) rollback (node: NodeId) (options: CallOptions) =
        task {
            let! status = (api node).RollbackAsync(request, options).ResponseAsync

            return
                [ for release in status.Releases do
                      if release.State = V1Ext.Release.Types.State.Aborted then Aborted(StagedTable.identify status release.Id)
                  if StagedTable.identify status status.Release = rollback then
                      for ring in (if request.Now then [ 0..2 ] else [ 0 ]) do
                          Admitted(rollback, ring) ]
        }

    /// What to record for a step if its outcome is unknown, and its call, which returns what it did.
    let callOf
        (step: ReleaseStep)
        (status: ReleaseStatus)
        (number: int)
        (draftRevision: int64)
        : Act option * (NodeId -> CallOptions -> Task<Act list>) =
        let release = StagedTable.identify status status.Release
        let ring = Flags.rings |> List.tryFindIndex ((=) status.Ring) |> Option.defaultValue 0
        let current = ReleaseStepRequest(Table = Flags.table, Release = status.Release, Ring = status.Ring)

        let withAct (act: Act option) (call: NodeId -> CallOptions -> Task) =
            let perform node options =
                task {
                    do! call node options
                    return Option.toList act
                }

            act, perform

        let rpc (act: Act) (call: V1Ext.Releases.ReleasesClient -> CallOptions -> AsyncUnaryCall<ReleaseStatus>) =
            withAct (Some act) (fun node options -> (call (api node) options).ResponseAsync :> Task)

        match step with
        | ReleaseStep.Init -> withAct None (fun node _ -> init node)
        | ReleaseStep.Bake -> withAct None (fun node _ -> bake node)
        | ReleaseStep.Draft -> withAct None (fun node _ -> StagedTable.write sites node Flags.draft number :> Task)
        | ReleaseStep.Approve -> withAct None (fun node options -> (api node).ApproveAsync(current, options).ResponseAsync :> Task)
        | ReleaseStep.Promote -> rpc (Admitted(release, ring + 1)) (fun api options -> api.PromoteAsync(current, options))
        | ReleaseStep.Pause -> rpc (Paused(release, ring)) (fun api options -> api.PauseAsync(current, options))
        | ReleaseStep.Resume -> rpc (Resumed release) (fun api options -> api.ResumeAsync(current, options))
        | ReleaseStep.Abort -> rpc (Aborted release) (fun api options -> api.AbortAsync(current, options))
        | ReleaseStep.Start ->
            let request = StartReleaseRequest(Table = Flags.table, DraftRevision = draftRevision)
            rpc (Admitted({ Number = number; Version = number }, 0)) (fun api options -> api.StartAsync(request, options))
        | ReleaseStep.Rollback ->
            let request = RollbackRequest(Table = Flags.table, To = Nemesis.pick rng (rollbackTargets status), Now = (rng.Next 3 = 0))
            let rollback = { StagedTable.identify status request.To with Number = number }
            Some(Admitted(rollback, 0)), rollBack request rollback
        | ReleaseStep.Hotfix ->
            let request = HotfixRequest(Table = Flags.table)
            request.Keys.Add(Hotfix(Key = Calls.bytes Flags.hotfixKey, Value = Calls.bytes (string number)))
            rpc (Hotfixed number) (fun api options -> api.HotfixAsync(request, options))

    let send (step: ReleaseStep) (act: Act option, call: NodeId -> CallOptions -> Task<Act list>) () =
        task {
            let node, startedAt, options = anyNode (), recorder.Now, Calls.options ""
            let details = act |> Option.map (sprintf " (%0A)") |> Option.defaultValue ""
            let log (outcome: string) = sites.Journal.Log $"{step}{details} on {NodeId.name node}: {outcome}"

            match act with
            | Some(Admitted(release, 0)) -> (nonNull options.Headers).Add("regatta-message", StagedTable.message release)
            | _ -> ()

            try
                let! acts = call node options
                acts |> List.iter (fun act -> recorder.RecordAction(act, startedAt, true))
                log "done"
                return true
            with :? RpcException as e ->
                // Even a refused hotfix may have reached the draft.
                let isRefused =
                    step <> ReleaseStep.Hotfix && List.contains e.StatusCode [ StatusCode.Aborted; StatusCode.FailedPrecondition ]

                if not isRefused then act |> Option.iter (fun act -> recorder.RecordAction(act, startedAt, false))
                log $"{e.StatusCode}: {e.Status.Detail}"
                // A forced promotion can lose Init and keep the draft.
                if ErrorDetails.Of(e).Reason = ErrorReasons.DraftExists then do! StagedTable.delete sites Flags.draft
                return false
        }

    /// Takes the steps that lead to the wanted one, and returns its call. None if one of them fails.
    let rec prepare (goal: ReleaseStep) : Task<(unit -> Task<bool>) option> =
        task {
            let node, startedAt = anyNode (), recorder.Now
            let! staged = StagedTable.status sites node
            let status = staged |> Option.defaultWith ReleaseStatus

            if StagedTable.identify status status.Stable <> stable then
                stable <- StagedTable.identify status status.Stable
                recorder.RecordAction(Completed stable, startedAt, true)

            let step = if isInitialized && staged.IsSome then stepTowards goal status else ReleaseStep.Init
            if step <> ReleaseStep.Init then do! StagedTable.rings context node :> Task
            let number = nextNumber ()
            let! revision = if step = ReleaseStep.Start then StagedTable.write sites node Flags.draft number else Task.FromResult 0L
            let call = send step (callOf step status number revision)

            if step = goal then
                return Some call
            else
                let! isDone = call ()
                return! if isDone then prepare goal else Task.FromResult None
        }

    /// Makes a step possible. The result takes it once, and returns whether it was acknowledged.
    member _.Prepare(step: ReleaseStep) = sites.WaitFor($"a state that allows {step}", fun () -> prepare step)

    /// Repeats a step until it is acknowledged, and gives the readers a moment to see it.
    member operator.Perform(step: ReleaseStep) =
        let attempt () =
            task {
                let! call = operator.Prepare step
                let! isDone = call ()
                let! _ = Calls.tryCall (fun () -> StagedTable.rings context (anyNode ()))
                do! Task.Delay(Nemesis.randomDuration rng 0.0 0.1, TimeProvider.System)
                return if isDone then Some() else None
            }

        sites.WaitFor($"an acknowledgement of {step}", attempt)
