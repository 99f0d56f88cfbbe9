namespace Regatta.Chaos

open System
open System.Collections.Concurrent
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Spec

/// The parts of a run that all tables share.
[<NoComparison; NoEquality>]
type Plan =
    {
        Fleet: Fleet
        Journal: Journal
        Recorder: Recorder
        NodeConnections: NodeConnections
        TemporaryTables: TemporaryTables
        /// One for each fault scheduler; some share one.
        Schedules: FaultSchedule list
        Workloads: Workload list
        Seed: int
    }

/// What the checkers have checked and found for one table.
type Checked =
    {
        Calls: int
        Revisions: int64
        Events: int
        /// Events that watchers were allowed to miss, see Checks.missed.
        Missed: int
        Bounds: int
        Findings: Finding list
    }

/// The run of one table. It is created without faults, then all faults are injected, then all are healed. Finally all nodes must have the
/// same state, and all observations of the clients are checked.
module TableRun =
    /// Creates a table, and waits until every node has it.
    let create (fleet: Fleet) (direct: Agreement.Direct) table =
        task {
            let! _ =
                (direct.To { Site = 0; Node = 0 })
                    .Tables.CreateAsync(CreateTableRequest(Name = table), deadline = Nullable(DateTime.UtcNow.AddSeconds 60.0))
                    .ResponseAsync

            for place in fleet.Shape.All do
                do! (direct.To place).Await 0L
        }

    let private clients (plan: Plan) table (stop: CancellationToken) =
        let numbered =
            plan.Workloads
            |> List.collect (fun workload -> List.init workload.Clients (fun number -> workload, number))
            |> List.indexed

        let board = ConcurrentDictionary()

        [ for at, (workload, number) in numbered do
              let draw = Random(plan.Seed + at)

              let client =
                  { Caller = Caller(at, plan.NodeConnections, table, plan.Recorder, plan.Journal)
                    Draw = draw
                    Shape = plan.Fleet.Shape
                    Stop = stop
                    Board = board
                    Place = { Site = 0; Node = draw.Next plan.Fleet.Shape.NodesPerSite }
                    Made = 0 }

              Task.Run(fun () ->
                  task {
                      try
                          do! workload.Run number client
                      with e ->
                          plan.Journal.Finds $"a client of workload {workload.Name} got what it cannot make sense of: {e}"
                  }
                  :> Task) ]

    /// Records the revisions of all nodes every second.
    let private sample (plan: Plan) (direct: Agreement.Direct) (lags: List<Regatta.Chaos.Report.Lag>) (stop: CancellationToken) : Task =
        task {
            while not stop.IsCancellationRequested do
                let! all =
                    plan.Fleet.Shape.All
                    |> List.map (fun place ->
                        task {
                            let! status = direct.Status place
                            return place, status
                        })
                    |> Task.WhenAll

                let revisionOf (status: TableStatus) = int64 status.Revision
                let head = all |> Seq.choose snd |> Seq.map revisionOf |> Seq.fold max 0L

                for place, status in all do
                    match status with
                    | Some status ->
                        (plan.Fleet.Host place).Serves()

                        lags.Add
                            { At = plan.Recorder.Clock.Seconds
                              Node = Place.name place
                              Revisions = head - revisionOf status
                              Milliseconds =
                                status.Following
                                |> Option.ofObj
                                |> Option.filter _.HasStalenessMs
                                |> Option.map (fun following -> float following.StalenessMs) }
                    | None -> ()

                try
                    do! Task.Delay(TimeSpan.FromSeconds 1.0, TimeProvider.System, stop)
                with :? OperationCanceledException ->
                    ()
        }

    let private within (plan: Plan) (isDone: unit -> bool) =
        task {
            let limit = plan.Recorder.Clock.Seconds + (if plan.Journal.Findings.IsEmpty then 120.0 else 15.0)

            while not (isDone ()) && plan.Recorder.Clock.Seconds < limit do
                do! Task.Delay(TimeSpan.FromMilliseconds 50.0, TimeProvider.System)
        }

    let private catchUp (plan: Plan) (direct: Agreement.Direct) (collector: ChangelogCollector) (revision: Revision) =
        task {
            do! within plan (fun () -> collector.Reached >= revision)

            if collector.Reached < revision then
                let what = $"the leader site's changelogs told of revisions up to {collector.Reached} only, of {revision}"
                let! all = plan.Fleet.Shape.Of 0 |> List.map direct.Status |> Task.WhenAll

                let isKept = all |> Seq.choose id |> Seq.exists (fun status -> int64 status.OldestRevision <= collector.Reached + 1L)

                // A read that started too late is no violation.
                if isKept then
                    plan.Journal.Finds what
                else
                    plan.Journal.Fails $"{what}: the next ones were not read before they were gone"
        }

    /// Waits until all watchers have received the last revision with events.
    let private watchToTheEnd (plan: Plan) (watchers: Watcher list) (records: (Revision * Effect list) list) =
        task {
            let last = records |> List.tryFindBack (snd >> List.isEmpty >> not) |> Option.map fst |> Option.defaultValue 0L

            do! within plan (fun () -> watchers |> List.forall (fun watcher -> watcher.Reached >= last))

            for watcher in watchers do
                if watcher.Reached < last then
                    plan.Journal.Finds
                        $"{watcher.Name} had events up to revision {watcher.Reached} only, of {last}, after two minutes without faults"
        }

    let private check (observations: Observations) =
        { Calls = observations.Calls.Length
          Revisions = observations.Last.Revision
          Events = observations.Watched |> List.sumBy _.Had.Length
          Missed = Checks.missed observations
          Bounds = observations.Calls |> List.filter _.Staleness.IsSome |> List.length
          Findings =
            Checks.witness observations
            @ Checks.wishes observations
            @ Checks.linearizability observations
            @ Checks.invariants observations
            @ Checks.leases observations
            @ Checks.kept observations
            @ Checks.watches observations }

    /// Background tasks of a table's run, which are cancelled at its end.
    type private BackgroundWork() =
        member val Playing = new CancellationTokenSource()
        member val Calling = new CancellationTokenSource()
        member val Watching = new CancellationTokenSource()
        member background.All = [ background.Playing; background.Calling; background.Watching ]

    let private act
        (plan: Plan)
        (number: int)
        (length: TimeSpan)
        (stop: CancellationToken)
        (lags: List<Regatta.Chaos.Report.Lag>)
        (background: BackgroundWork)
        =
        task {
            let table = $"chaos-{number}"
            let journal = plan.Journal
            use direct = new Agreement.Direct(plan.Fleet, table)
            do! create plan.Fleet direct table
            use collector = new ChangelogCollector(plan.Fleet, table, journal)

            let context draw =
                { Fleet = plan.Fleet
                  Journal = journal
                  NodeConnections = plan.NodeConnections
                  TemporaryTables = plan.TemporaryTables
                  Draw = draw
                  Table = table }

            let watchers =
                List.init Workloads.watchers (fun at ->
                    Watcher($"watcher {at + 1}", plan.Seed + 1000 * number + at, plan.NodeConnections, table, plan.Recorder.Clock))

            let watches = watchers |> List.map (fun watcher -> watcher.Run background.Watching.Token)
            let sampling = sample plan direct lags background.Calling.Token
            plan.Recorder.Working.Start()
            let calls = clients { plan with Seed = plan.Seed + 1000 * number } table background.Calling.Token
            if number = 1 && plan.Fleet.Shape.Relays > 0 then do! Relays.drill (context (Random plan.Seed))
            let schedulers = plan.Schedules |> List.map (fun schedule -> FaultScheduler.play context schedule background.Playing.Token)
            do! Task.Delay(length, TimeProvider.System, stop).ContinueWith(ignore<Task>, TaskScheduler.Default)
            do! background.Playing.CancelAsync()
            do! Task.WhenAll schedulers
            let! isReady = plan.Fleet.Ready()
            do! background.Calling.CancelAsync()
            do! Task.WhenAll calls
            plan.Recorder.Working.Stop()
            do! sampling

            let! agreed = if isReady then Agreement.rest plan.Fleet direct journal else Task.FromResult None

            let! result =
                task {
                    match agreed with
                    | Some revision ->
                        do! Agreement.answers plan.NodeConnections journal table
                        do! Agreement.hold plan.Fleet direct journal revision
                        do! catchUp plan direct collector revision

                        if collector.Reached >= revision then
                            let away =
                                [ for fault in journal.Faults do
                                      if fault.Kind = LeaderSites.name then fault.From, fault.Until ]

                            let calls = plan.Recorder.Take() |> List.sortBy _.Observation.Began |> Observations.withLeaderAway away

                            let observations = Observations.gather (collector.Commands revision) plan.Fleet.ChangelogRevisions calls []
                            do! watchToTheEnd plan watchers observations.Records
                            do! Agreement.content direct journal observations.Last
                            do! Agreement.tables plan.Fleet direct journal plan.TemporaryTables
                            let watched = watchers |> List.map _.Watched
                            return Some(check { observations with Watched = watched; Promises = plan.Recorder.TakePromises() })
                        else
                            return None
                    | None -> return None
                }

            do! background.Watching.CancelAsync()
            do! Task.WhenAll watches

            if result.IsSome then
                let! _ =
                    (direct.To { Site = 0; Node = 0 })
                        .Tables.DeleteAsync(DeleteTableRequest(Name = table), deadline = Nullable(DateTime.UtcNow.AddSeconds 60.0))
                        .ResponseAsync

                ()

            return result
        }

    /// None if the nodes did not reach the same state, or another error prevented the checks: then the journal has a finding.
    let play plan (number: int) (length: TimeSpan) (stop: CancellationToken) lags : Task<Checked option> =
        task {
            let background = BackgroundWork()
            let mutable result = None

            try
                let! reached = act plan number length stop lags background
                result <- reached
            with e ->
                plan.Journal.Finds $"table {number} was not finished: {e}"

            for source in background.All do
                do! source.CancelAsync()
                source.Dispose()

            if result.IsNone && plan.Journal.Findings.IsEmpty && plan.Journal.Failures.IsEmpty then
                plan.Journal.Finds $"table {number} could not be checked"

            return result
        }
