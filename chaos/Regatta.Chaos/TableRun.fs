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
type RunContext =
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
type TableResult =
    {
        Calls: int
        Revisions: int64
        Events: int
        /// Events that watchers were allowed to miss, see Checks.missedEventCount.
        MissedEvents: int
        CacheUpdates: int
        StalenessBounds: int
        Findings: Finding list
    }

/// The run of one table. It is created without faults, then all faults are injected, then all are healed. Finally all nodes must have the
/// same state, and all observations of the clients are checked.
module TableRun =
    /// Creates a table, and waits until every node has it.
    let create (fleet: Fleet) (direct: Agreement.DirectClients) table =
        task {
            let! _ =
                (direct.Client { Site = 0; Node = 0 })
                    .Tables.CreateAsync(CreateTableRequest(Name = table), deadline = Nullable(DateTime.UtcNow.AddSeconds 60.0))
                    .ResponseAsync

            for node in fleet.Topology.AllNodes do
                do! (direct.Client node).WaitForRevision 0L
        }

    let private startClients (ctx: RunContext) table (stop: CancellationToken) =
        let numbered =
            ctx.Workloads
            |> List.collect (fun workload -> List.init workload.Clients (fun number -> workload, number))
            |> List.indexed

        let sharedTokens = ConcurrentDictionary()

        [ for i, (workload, number) in numbered do
              let rng = Random(ctx.Seed + i)

              let client =
                  { Caller = Caller(i, ctx.NodeConnections, table, ctx.Recorder, ctx.Journal)
                    Rng = rng
                    Topology = ctx.Fleet.Topology
                    Stop = stop
                    SharedTokens = sharedTokens
                    NodeId = { Site = 0; Node = rng.Next ctx.Fleet.Topology.NodesPerSite }
                    ValueCount = 0 }

              Task.Run(fun () ->
                  task {
                      try
                          do! workload.Run number client
                      with e ->
                          ctx.Journal.AddFinding $"a client of workload {workload.Name} got what it cannot make sense of: {e}"
                  }
                  :> Task) ]

    /// Records the revisions of all nodes every second.
    let private sampleLag
        (ctx: RunContext)
        (direct: Agreement.DirectClients)
        (lags: List<Regatta.Chaos.Report.Lag>)
        (stop: CancellationToken)
        : Task =
        task {
            while not stop.IsCancellationRequested do
                let! statuses =
                    ctx.Fleet.Topology.AllNodes
                    |> List.map (fun node ->
                        task {
                            let! status = direct.Status node
                            return node, status
                        })
                    |> Task.WhenAll

                let revisionOf (status: TableStatus) = int64 status.Revision
                let head = statuses |> Seq.choose snd |> Seq.map revisionOf |> Seq.fold max 0L

                for node, status in statuses do
                    match status with
                    | Some status ->
                        (ctx.Fleet.Host node).MarkReady()

                        lags.Add
                            { At = ctx.Recorder.Clock.Seconds
                              Node = NodeId.name node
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

    let private waitUntil (ctx: RunContext) (isDone: unit -> bool) =
        task {
            let deadline = ctx.Recorder.Clock.Seconds + (if ctx.Journal.Findings.IsEmpty then 120.0 else 15.0)

            while not (isDone ()) && ctx.Recorder.Clock.Seconds < deadline do
                do! Task.Delay(TimeSpan.FromMilliseconds 50.0, TimeProvider.System)
        }

    let private catchUp (ctx: RunContext) (direct: Agreement.DirectClients) (collector: ChangelogCollector) (revision: Revision) =
        task {
            do! waitUntil ctx (fun () -> collector.LastRevision >= revision)

            if collector.LastRevision < revision then
                let message = $"the leader site's changelogs told of revisions up to {collector.LastRevision} only, of {revision}"
                let! statuses = ctx.Fleet.Topology.NodesOf 0 |> List.map direct.Status |> Task.WhenAll

                let isRetained =
                    statuses |> Seq.choose id |> Seq.exists (fun status -> int64 status.OldestRevision <= collector.LastRevision + 1L)

                // A read that started too late is no violation.
                if isRetained then
                    ctx.Journal.AddFinding message
                else
                    ctx.Journal.AddFailure $"{message}: the next ones were not read before they were gone"
        }

    /// Waits until all watchers have received the last revision with events.
    let private waitForWatchers (ctx: RunContext) (watchers: Watcher list) (records: (Revision * Effect list) list) =
        task {
            let last = records |> List.tryFindBack (snd >> List.isEmpty >> not) |> Option.map fst |> Option.defaultValue 0L

            do! waitUntil ctx (fun () -> watchers |> List.forall (fun watcher -> watcher.LastRevision >= last))

            for watcher in watchers do
                if watcher.LastRevision < last then
                    ctx.Journal.AddFinding
                        $"{watcher.Name} had events up to revision {watcher.LastRevision} only, of {last}, after two minutes without faults"
        }

    /// One cache has the whole table from the last site, and one has the accounts from any site.
    let private createCaches (ctx: RunContext) (table: string) (rng: Random) =
        let topology = ctx.Fleet.Topology

        [ CacheRecorder("the cache of the table", "", List.randomShuffleWith rng (topology.NodesOf(topology.Sites - 1)), ctx.Fleet, table)
          CacheRecorder("the cache of the accounts", "bank/", List.randomShuffleWith rng topology.AllNodes, ctx.Fleet, table) ]

    /// Waits until the caches have converged, and adds their findings. A cache can need five seconds to notice that faults have ended, so
    /// this comes after the other checks.
    let private checkCaches (ctx: RunContext) (caches: CacheRecorder list) (observations: Observations) (result: TableResult) =
        task {
            let revision = observations.FinalState.Revision
            do! waitUntil ctx (fun () -> caches |> List.forall (fun cache -> (cache.FindProblem revision).IsNone))

            let unconverged =
                [ for cache in caches do
                      for problem in Option.toList (cache.FindProblem revision) do
                          { Check = CacheChecks.name
                            Why = $"{cache.Name} has not converged to revision {revision}: {problem}"
                            Core = [] } ]

            let histories = caches |> List.map _.History

            return
                { result with
                    CacheUpdates = histories |> List.sumBy _.Updates.Length
                    Findings = result.Findings @ unconverged @ CacheChecks.check observations histories }
        }

    let private check (observations: Observations) =
        { Calls = observations.Calls.Length
          Revisions = observations.FinalState.Revision
          Events = observations.Watches |> List.sumBy _.Received.Length
          MissedEvents = Checks.missedEventCount observations
          CacheUpdates = 0
          StalenessBounds = observations.Calls |> List.filter _.Staleness.IsSome |> List.length
          Findings =
            Checks.serializability observations
            @ Checks.requestedBounds observations
            @ Checks.linearizability observations
            @ Checks.invariants observations
            @ Checks.leases observations
            @ Checks.retention observations
            @ Checks.watches observations }

    /// Background tasks of a table's run, which are cancelled at its end.
    type private BackgroundWork() =
        member val StopFaults = new CancellationTokenSource()
        member val StopClients = new CancellationTokenSource()
        member val StopWatchers = new CancellationTokenSource()
        member background.All = [ background.StopFaults; background.StopClients; background.StopWatchers ]

    let private runAndCheck
        (ctx: RunContext)
        (number: int)
        (length: TimeSpan)
        (stop: CancellationToken)
        (lags: List<Regatta.Chaos.Report.Lag>)
        (background: BackgroundWork)
        =
        task {
            let table = $"chaos-{number}"
            let journal = ctx.Journal
            use direct = new Agreement.DirectClients(ctx.Fleet, table)
            do! create ctx.Fleet direct table
            use collector = new ChangelogCollector(ctx.Fleet, table, journal)

            let context rng =
                { Fleet = ctx.Fleet
                  Journal = journal
                  NodeConnections = ctx.NodeConnections
                  TemporaryTables = ctx.TemporaryTables
                  Rng = rng
                  Table = table
                  Candidates = ctx.Fleet.Hosts }

            let watchers =
                List.init Workloads.watcherCount (fun i ->
                    Watcher($"watcher {i + 1}", ctx.Seed + 1000 * number + i, ctx.NodeConnections, table, ctx.Recorder.Clock))

            let watches = watchers |> List.map (fun watcher -> watcher.Run background.StopWatchers.Token)
            let caches = createCaches ctx table (Random(ctx.Seed + number))
            let caching = caches |> List.map (fun cache -> cache.Run background.StopWatchers.Token)
            let sampling = sampleLag ctx direct lags background.StopClients.Token
            ctx.Recorder.LoadTime.Start()
            let calls = startClients { ctx with Seed = ctx.Seed + 1000 * number } table background.StopClients.Token
            if number = 1 && ctx.Fleet.Topology.Relays > 0 then do! Relays.testFailover (context (Random ctx.Seed))
            let schedulers = ctx.Schedules |> List.map (fun schedule -> FaultScheduler.run context schedule background.StopFaults.Token)
            do! Task.Delay(length, TimeProvider.System, stop).ContinueWith(ignore<Task>, TaskScheduler.Default)
            do! background.StopFaults.CancelAsync()
            do! Task.WhenAll schedulers
            let! isReady = ctx.Fleet.WaitForReady()
            do! background.StopClients.CancelAsync()
            do! Task.WhenAll calls
            ctx.Recorder.LoadTime.Stop()
            do! sampling

            let! agreed = if isReady then Agreement.waitForFinalRevision ctx.Fleet direct journal else Task.FromResult None

            let! result =
                task {
                    match agreed with
                    | Some revision ->
                        do! Agreement.checkAvailability ctx.NodeConnections journal table
                        do! Agreement.checkHashes ctx.Fleet direct journal revision
                        do! catchUp ctx direct collector revision

                        if collector.LastRevision >= revision then
                            let away =
                                [ for fault in journal.Faults do
                                      if fault.Kind = LeaderSites.name then fault.From, fault.Until ]

                            let calls = ctx.Recorder.TakeCalls() |> List.sortBy _.Observation.Began |> Observations.withLeaderAway away

                            let observations = Observations.create (collector.Commands revision) ctx.Fleet.ChangelogRevisions calls []
                            do! waitForWatchers ctx watchers observations.Records
                            do! Agreement.checkContent direct journal observations.FinalState
                            do! Agreement.checkTables ctx.Fleet direct journal ctx.TemporaryTables
                            let watched = watchers |> List.map _.History
                            let others = check { observations with Watches = watched; Promises = ctx.Recorder.TakePromises() }
                            let! all = checkCaches ctx caches observations others
                            return Some all
                        else
                            return None
                    | None -> return None
                }

            do! background.StopWatchers.CancelAsync()
            do! Task.WhenAll(watches @ caching)

            if result.IsSome then
                let! _ =
                    (direct.Client { Site = 0; Node = 0 })
                        .Tables.DeleteAsync(DeleteTableRequest(Name = table), deadline = Nullable(DateTime.UtcNow.AddSeconds 60.0))
                        .ResponseAsync

                ()

            return result
        }

    /// None if the nodes did not reach the same state, or another error prevented the checks: then the journal has a finding.
    let run ctx (number: int) (length: TimeSpan) (stop: CancellationToken) lags : Task<TableResult option> =
        task {
            let background = BackgroundWork()
            let mutable result = None

            try
                let! outcome = runAndCheck ctx number length stop lags background
                result <- outcome
            with e ->
                ctx.Journal.AddFinding $"table {number} was not finished: {e}"

            for source in background.All do
                do! source.CancelAsync()
                source.Dispose()

            if result.IsNone && ctx.Journal.Findings.IsEmpty && ctx.Journal.Failures.IsEmpty then
                ctx.Journal.AddFinding $"table {number} could not be checked"

            return result
        }
