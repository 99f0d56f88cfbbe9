namespace Regatta.Chaos

open System
open System.Collections.Generic
open System.IO
open System.Threading
open System.Threading.Tasks
open Regatta.Chaos.Report
open Regatta.Spec
open Regatta.Testing.Nodes

[<NoComparison; NoEquality>]
type RunOptions =
    {
        Topology: Topology
        /// See FleetOptions.
        Namespaces: bool
        Variant: Variant
        /// Does not include the time for starting, catching up and checking, unless the variant says so.
        Length: TimeSpan
        /// Maximum time for writing to one table.
        MaxTableTime: TimeSpan
        Nemeses: Nemesis list
        Workloads: Workload list
        Seed: int
        /// The path of the program that all nodes run.
        Regatta: string
        /// The value of the option raft.engine.
        Engine: string
        /// The bug that this build of the nodes has.
        Planted: string option
        /// Directory of the report.
        Output: string
        /// The program of the original Toxiproxy server; None: use ours, in this process.
        Toxiproxy: string option
        /// The command that repeats the run with its seed.
        Command: int -> string
        Log: string -> unit
        /// Ends the run early; the observations so far are checked and reported.
        Stop: CancellationToken
    }

module Run =
    /// With fewer answers a run proves nothing. In a short run one slow fault has a large effect.
    let private minResponses (length: TimeSpan) = int64 (length.TotalSeconds * (if length < TimeSpan.FromMinutes 5.0 then 50.0 else 200.0))

    /// A slow machine gets this many more tables, with new faults and all checks, to collect the answers that a run needs.
    let private maxExtraTables = 3

    /// The answers that the run still needs.
    let private missingResponses (options: RunOptions) (recorder: Recorder) =
        [ if recorder.AnsweredCount < minResponses options.Length then
              $"only {recorder.AnsweredCount} of the {minResponses options.Length} answers that it needs"
          for workload in options.Workloads do
              if not (recorder.AnsweredKinds.Contains workload.Name) then $"no answer to {workload.Name}" ]

    let private schedules (options: RunOptions) (fleet: Fleet) (variant: VariantRun) =
        let possible, impossible =
            options.Nemeses |> List.map options.Variant.Adapt |> List.partition (fun nemesis -> (nemesis.SkipReason fleet).IsNone)

        for nemesis in impossible do
            options.Log $"left out: {nemesis.Name}: {(nemesis.SkipReason fleet).Value}"

        let schedule lane dueStep =
            FaultSchedule(
                possible |> List.filter (fun nemesis -> nemesis.Lane = lane),
                options.Seed + (hash lane &&& 0xff),
                ?dueStep = dueStep
            )

        let network = schedule Network None
        [ network; network; schedule Nodes (Some variant.TakeDueStep); schedule Other None ]

    /// Checks the nodes' traces against the specification: each site separately, and follower sites against the leader site. Traces with a
    /// violation are kept.
    let private checkTraces (output: string) (fleet: Fleet) =
        let read directory = if Directory.Exists directory then Regatta.Testing.Tables.Traces.read directory else Seq.empty
        let leader = fleet.Traces 0 |> Seq.collect read

        let reportMismatch site (event: RaftTrace.Event) what directory =
            let file = Path.Combine(output, $"{NodeId.siteName site}-trace.txt")
            File.WriteAllLines(file, Regatta.Testing.Tables.Traces.history event (read directory))
            Error $"{NodeId.siteName site} site: node {event.Node} %s{what}: %0A{event.Act}; what led to it is in {file}"

        [ for site in 0 .. fleet.Topology.Sites - 1 do
              for directory in fleet.Traces site do
                  match RaftTraceCheck.check (read directory) with
                  | Ok stats -> Ok stats.Events
                  | Error mismatch ->
                      directory |> reportMismatch site mismatch.Event $"did what the specification does not allow, %A{mismatch.Reason}"

                  if site > 0 then
                      match FollowerTraceCheck.check leader (read directory) with
                      | Ok states -> Ok states
                      | Error(event, reason) -> directory |> reportMismatch site event $"did what no follower site may, %A{reason}" ]

    let private eventCount (traced: Result<int, string> list) =
        traced
        |> List.sumBy (function
            | Ok count -> int64 count
            | Error _ -> 0L)

    let private formatCount (value: int64) = value.ToString("N0", Globalization.CultureInfo.InvariantCulture)

    let private toReportCall (recorded: RecordedCall) : Call =
        let observation = recorded.Observation

        { Client = recorded.Client
          Node = NodeId.name recorded.NodeId
          Kind = recorded.Kind
          What = Show.request observation.Request
          Answer =
            (match observation.Outcome with
             | Regatta.Spec.Outcome.Answered reply -> Show.reply reply
             | _ -> recorded.Failure)
          Outcome =
            (match observation.Outcome with
             | Regatta.Spec.Outcome.Answered _ -> Answered
             | Regatta.Spec.Outcome.Refused -> Refused
             | Regatta.Spec.Outcome.Unknown -> Unknown)
          Began = float observation.Began / 1e6
          Ended = float observation.Ended / 1e6 }

    let private commit () =
        try
            (Machine.runOrFail "git" [ "-C"; Build.repository; "rev-parse"; "--short"; "HEAD" ]).Trim()
        with _ ->
            "unknown"

    let private machine () =
        $"{Environment.ProcessorCount} processors, {GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 1073741824L} GiB, {Runtime.InteropServices.RuntimeInformation.OSDescription}"

    let private verdictOf (findings: string list) = if findings.IsEmpty then Passed else Failed

    /// Checks the suite itself: if this fails, the run proves nothing.
    let suiteCheckName = "the suite"

    let private checks
        (tableRuns: TableResult list)
        (findings: Finding list)
        (journal: Journal)
        (traced: Result<int, string> list option)
        : Check list =
        let sum (choose: TableResult -> int64) = formatCount (List.sumBy choose tableRuns)
        let calls, revisions = sum (fun tableRun -> int64 tableRun.Calls), sum _.Revisions

        let check name coverage =
            let messages = findings |> List.filter (fun (finding: Finding) -> finding.Check = name) |> List.map _.Why
            { Name = name; Verdict = verdictOf messages; Looked = coverage; Found = messages }

        let unmatched =
            defaultArg traced []
            |> List.choose (function
                | Error error -> Some error
                | Ok _ -> None)

        [ check "strict serializability" $"{calls} calls against {revisions} revisions"
          check "linearizability per key" $"{calls} calls, whatever their revisions"
          check "sessions" $"{calls} calls"
          check "staleness" $"{sum (fun tableRun -> int64 tableRun.StalenessBounds)} bounds"
          check "leases" $"{calls} calls, and what their clients were told"
          check "invariants" $"{calls} calls, and {tableRuns.Length} tables at their ends"
          check
              "watches"
              $"{sum (fun tableRun -> int64 tableRun.Events)} events; {sum (fun tableRun -> int64 tableRun.MissedEvents)} that a node did not have any more"
          check CacheChecks.name $"{sum (fun tableRun -> int64 tableRun.CacheUpdates)} updates"
          { Name = "nodes"
            Verdict = verdictOf journal.Findings
            Looked = $"{journal.InjectedCount} faults, {tableRuns.Length} times agreement of all nodes"
            Found = journal.Findings }
          { Name = suiteCheckName
            Verdict = verdictOf journal.Failures
            Looked = $"{journal.Faults.Length} faults that were begun"
            Found = journal.Failures }
          for results in Option.toList traced do
              { Name = "traces"
                Verdict = verdictOf unmatched
                Looked = $"{formatCount (eventCount results)} events"
                Found = unmatched } ]

    /// Conditions for a valid run without findings.
    let private missing (options: RunOptions) (recorder: Recorder) (tableRuns: TableResult list) (journal: Journal) traced =
        [ if tableRuns.IsEmpty then "no table that was checked"
          yield! missingResponses options recorder
          if tableRuns |> List.forall (fun tableRun -> tableRun.Events = 0) then "no event that a watcher saw"
          if tableRuns |> List.forall (fun tableRun -> tableRun.CacheUpdates = 0) then "no update of a cache"
          if journal.InjectedCount = 0 then "no fault"
          if Option.map eventCount traced = Some 0L then "no trace of what the nodes did" ]

    let private record
        (options: RunOptions)
        started
        (clock: RunClock)
        (recorder: Recorder)
        (journal: Journal)
        lags
        (findings: Finding list)
        (checks: Check list)
        (missing: string list)
        : RunRecord =
        let rate = float recorder.AnsweredCount / max 1.0 recorder.LoadTime.Elapsed.TotalSeconds
        let failed = checks |> List.filter (fun check -> check.Verdict = Failed)

        let verdict, error =
            if not failed.IsEmpty then
                let names = failed |> List.map _.Name |> String.concat ", "
                Failed, $"{names}: {failed.Head.Found.Head}"
            elif not missing.IsEmpty then
                let names = String.concat ", " missing
                Void, $"the run had {names}"
            else
                Passed,
                $"{formatCount recorder.AnsweredCount} answers, {rate:F0} a second, and {journal.InjectedCount} faults, and nothing that must not be"

        { Verdict = verdict
          Why = error
          Command = options.Command options.Seed
          Seed = options.Seed
          Commit = commit ()
          Machine = machine ()
          Started = started
          Length = clock.Seconds
          Sites = List.replicate options.Topology.Sites options.Topology.NodesPerSite
          Operations = recorder.AnsweredCount
          Planted = options.Planted
          Checks = checks
          Faults = journal.Faults
          FaultCounts =
            [ for nemesis in Nemeses.all -> { Kind = nemesis.Name; Times = journal.CountOf nemesis.Name; What = nemesis.Description } ]
          Nodes = journal.Events
          Rates = recorder.Rates
          Calls = recorder.Samples |> List.map toReportCall
          Lags = lags
          Failures =
            [ for finding in List.truncate 20 findings ->
                  { Check = finding.Check; Why = finding.Why; Core = List.map toReportCall finding.Core } ] }

    let private tableRuns (options: RunOptions) (plan: RunContext) (variant: VariantRun) lags =
        task {
            let results = List<TableResult>()
            let count = max 1 (int (ceil (options.Length / options.MaxTableTime)))
            let mutable shouldContinue = true
            let mutable number = 0
            let mutable extraTables = 0
            let endsAt = plan.Journal.Clock.Seconds + options.Length.TotalSeconds
            let hasTime (finished: int) = if options.Variant.IsLengthTotal then plan.Journal.Clock.Seconds < endsAt else finished < count
            let needsMore (extra: int) = extra < maxExtraTables && not (missingResponses options plan.Recorder).IsEmpty

            while shouldContinue
                  && (hasTime number || variant.HasSteps() || needsMore extraTables)
                  && not options.Stop.IsCancellationRequested do
                if not (hasTime number) then extraTables <- extraTables + 1
                number <- number + 1
                options.Log(if options.Variant.IsLengthTotal then $"table {number}" else $"table {number} of {max number count}")
                let! result = TableRun.run plan number (options.Length / float count) options.Stop lags
                result |> Option.iter results.Add

                match result with
                | Some tableRun ->
                    options.Log
                        $"table {number}: {formatCount (int64 tableRun.Calls)} calls, {formatCount tableRun.Revisions} revisions, {tableRun.Findings.Length} findings"
                | None -> ()

                shouldContinue <-
                    plan.Journal.Findings.IsEmpty && plan.Journal.Failures.IsEmpty && result |> Option.forall _.Findings.IsEmpty

            return List.ofSeq results
        }

    let private executeWith (options: RunOptions) (toxiproxy: Uri) =
        task {
            let started = DateTimeOffset.UtcNow
            let clock = RunClock()
            let journal = Journal(clock, fun what -> options.Log $"%7.1f{clock.Seconds} s  %s{what}")
            let recorder = Recorder clock
            let lags = List<Lag>()

            let fleetOptions =
                FleetOptions.Create(options.Topology, options.Regatta, options.Engine, options.Namespaces) |> options.Variant.Configure

            Directory.CreateDirectory options.Output |> ignore
            use! fleet = Fleet.Open(fleetOptions, toxiproxy, journal)
            use connections = new NodeConnections(fleet)
            let! isReady = fleet.WaitForReady()

            let context: RunContext =
                { Fleet = fleet
                  Journal = journal
                  Recorder = recorder
                  NodeConnections = connections
                  TemporaryTables = TemporaryTables()
                  Schedules = []
                  Workloads = options.Workloads
                  Seed = options.Seed }

            let! variant = if isReady then options.Variant.Start context else Task.FromResult Variant.idle

            let plan =
                { context with
                    Schedules = schedules options fleet variant
                    Workloads = options.Workloads @ variant.ExtraWorkloads }

            let! results = if isReady then tableRuns options plan variant lags else Task.FromResult []
            let! outcome = variant.Finish()

            for host in fleet.Hosts do
                host.Resume()

                try
                    do! host.Terminate()
                with e ->
                    journal.AddFinding $"{host.Name} did not end when it was asked to: {e.Message}"

            let findings = results |> List.collect _.Findings
            let traced = if fleetOptions.WritesTraces then Some(checkTraces options.Output fleet) else None
            let all = checks results findings journal traced @ outcome.ExtraChecks
            let missing = missing options recorder results journal traced @ outcome.Lacks
            let record = record options started clock recorder journal (List.ofSeq lags) findings all missing
            RunRecord.write (Path.Combine(options.Output, "run.json")) record
            Page.write (Path.Combine(options.Output, "report.html")) record
            return record
        }

    /// Runs everything, and writes run.json and report.html.
    let execute (options: RunOptions) : Task<RunRecord> =
        ProxyServer.run options.Toxiproxy options.Seed options.Output (executeWith options)
