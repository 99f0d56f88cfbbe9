/// A run with a crowd of watchers and leases, through rolling restarts, a planned promotion and a history break.
module Regatta.Chaos.Crowd

open System
open System.Threading
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Chaos.Report
open Regatta.Protocol
open Regatta.Testing.Nodes

let private watcherCount, leaseCount = 2_000, 20_000
let private watchedKeys = [| for number in 1..200 -> $"watched/{number}" |]

let private step (name: string) (description: string) (inject: FaultContext -> Task<ActiveFault>) : Nemesis =
    { Name = name
      Description = description
      Lane = Nodes
      SkipReason = Nemesis.needsNothing
      Inject = inject }

let private promoteAndReturn (context: FaultContext) =
    task {
        let! there = LeaderSites.promoteUntilDone context 1
        do! CrowdCalls.pause 15.0
        let! back = LeaderSites.promoteUntilDone context 0
        let outcome = if there.IsSome && back.IsSome then Injected "and back" else NotInjected "a promotion failed"
        return Nemesis.finished $"to the {NodeId.siteName 1} site" outcome
    }

/// Restores the crowd's table from a new backup. The tables of the usual checks keep their history.
let private breakHistory (crowd: CrowdContext) (regatta: string) (context: FaultContext) =
    task {
        let backups = context.Fleet.TempPath "crowd-backups"

        let options =
            [ "--tables"; CrowdContext.Table; $"--endpoints=127.0.0.1:{context.Fleet.Ports({ Site = 0; Node = 0 }).Clients}" ]

        let succeeds (arguments: string list) () =
            Task.Run(fun () ->
                let result = Machine.run Wait.defaultTimeout regatta (arguments @ options)
                if result.ExitCode = 0 then Some() else None)

        let! _ = Wait.until context.Journal "a backup of the crowd" (succeeds [ "backup"; "create"; backups ])
        crowd.MayHaveBroken <- true

        let! _ =
            Wait.until context.Journal "a restore of the crowd" (succeeds [ "backup"; "restore"; backups; "--replace"; "--yes" ])

        return Nemesis.finished CrowdContext.Table (Injected "restored")
    }

let private steps (run: RunContext) (crowd: CrowdContext) (regatta: string) =
    [ for site in 0 .. run.Fleet.Topology.Sites - 1 do
          step "rolling-restart" "SIGTERM and start of each node of a site" (fun context ->
              Processes.restartInTurn (context.Fleet.Site site))
      step LeaderSites.name "a planned promotion, and one back" promoteAndReturn
      step "restore-table" "a restore of the crowd's table, which breaks its history" (breakHistory crowd regatta) ]

/// Most writes are to keys that nobody watches, so a watcher that resumes is far back.
let private write (crowd: CrowdContext) (seed: int) (stop: CancellationToken) : Task =
    task {
        let rng = Random seed

        while not stop.IsCancellationRequested do
            let key = if rng.Next 20 = 0 then Array.randomChoiceWith rng watchedKeys else $"busy/{rng.Next 50}"
            let! _ = Calls.tryCall (fun () -> CrowdCalls.put (crowd.AnyNode rng) key 0L)
            do! CrowdCalls.pause 0.02
    }

let private waitUntil (run: RunContext) (what: string) (isTrue: unit -> Task<bool>) =
    let poll () =
        task {
            let! answer = isTrue ()
            return if answer then Some() else None
        }

    Wait.until run.Journal what poll :> Task

/// With no more writes, every watcher has the last version of its key, and every holder has its key with a new lease.
let private waitForCrowd (run: RunContext) (crowd: CrowdContext) (watchers: CrowdWatcher array) (holders: LeaseHolder array) =
    task {
        let rng = Random run.Seed

        let isCurrent () =
            task {
                let! current = watchedKeys |> Array.map (CrowdCalls.read (crowd.AnyNode rng)) |> Task.WhenAll
                let versions = current |> Array.map snd |> Array.zip watchedKeys |> Map
                return watchers |> Array.forall (fun watcher -> watcher.HasSeenBreak && watcher.Version = Some versions[watcher.Key])
            }

        let hasAllKeys () =
            task {
                let first, afterLast = Calls.range "held/"
                let count = V1.RangeRequest(Table = CrowdCalls.table, Key = first, RangeEnd = afterLast, CountOnly = true)
                let! reply = V1.KV.KVClient(crowd.AnyNode rng).RangeAsync(count, CrowdCalls.options ()).ResponseAsync
                return reply.Count = int64 leaseCount && holders |> Array.forall (fun holder -> holder.HasSeenBreak && holder.HasKey)
            }

        do! waitUntil run "the history break and the last change, at every watcher of the crowd" isCurrent
        do! waitUntil run "a new lease and its key, for every holder of the crowd" hasAllKeys
    }

let private conclude (crowd: CrowdContext) (holders: LeaseHolder array) =
    let kept = holders |> Array.filter _.HasKeptLease |> Array.length

    let check (name: string) (coverage: string) : Check =
        let found = crowd.FindingsOf name |> List.truncate 20

        { Name = name
          Verdict = (if found.IsEmpty then Passed else Failed)
          Looked = coverage
          Found = found }

    { ExtraChecks =
        [ check CrowdWatcher.Check $"{watcherCount} watchers"
          check LeaseHolder.Check $"{leaseCount} leases, of which {kept} lasted until the history break" ]
      Lacks =
        [ if not crowd.MayHaveBroken then "no history break"
          if kept < leaseCount * 99 / 100 then $"only {kept} of {leaseCount} leases that lasted until the history break" ] }

let variant (regatta: string) (length: TimeSpan) =
    let start (run: RunContext) =
        task {
            use direct = new Agreement.DirectClients(run.Fleet, CrowdContext.Table)
            do! TableRun.create run.Fleet direct CrowdContext.Table
            let crowd = new CrowdContext(run)
            let rng = Random run.Seed

            let watchers =
                Array.init watcherCount (fun number -> CrowdWatcher(crowd, watchedKeys[number % watchedKeys.Length], rng.Next()))

            let holders = Array.init leaseCount (fun number -> LeaseHolder(crowd, $"held/{number}", rng.Next()))
            let stopWrites, stop = new CancellationTokenSource(), new CancellationTokenSource()
            let writing = Task.WhenAll [ for _ in 1..4 -> write crowd (rng.Next()) stopWrites.Token ]
            let holding = Task.WhenAll [ for holder in holders -> holder.Run stop.Token ]
            let watching = Task.WhenAll [ for watcher in watchers -> watcher.Run stop.Token ]

            let hasGathered () =
                Task.FromResult(Array.forall<LeaseHolder> _.HasKey holders && Array.forall<CrowdWatcher> _.Version.IsSome watchers)

            do! waitUntil run "the crowd" hasGathered

            let finish () =
                task {
                    use crowd = crowd
                    use stopWrites = stopWrites
                    use stop = stop
                    do! stopWrites.CancelAsync()
                    do! writing
                    if crowd.MayHaveBroken then do! waitForCrowd run crowd watchers holders
                    do! stop.CancelAsync()
                    do! Task.WhenAll(holding, watching)
                    return conclude crowd holders
                }

            let schedule = StepSchedule(run.Recorder, steps run crowd regatta, length)

            return
                { Variant.idle with
                    TakeDueStep = schedule.TakeDueStep
                    HasSteps = schedule.HasSteps
                    Finish = finish }
        }

    // A watcher of a quiet key must be able to resume, however long ago its last event was.
    { Variant.plain with
        Configure = fun options -> { options with ChangelogRevisions = 10_000_000L }
        Start = start }
