/// Runs staged releases under faults, one run for each seed. Runs share their nodes until one fails.
module Regatta.Chaos.Releases.ReleaseRuns

open System
open System.Collections.Concurrent
open System.IO
open System.Threading
open System.Threading.Tasks
open Regatta.Chaos
open Regatta.Chaos.Report
open Regatta.Chaos.Operators
open Regatta.Chaos.Operators.Sequences
open Regatta.Toxiproxy

/// Lets a step meet a fault, and takes more steps before the fault ends. Returns what really happened, or None without a fault.
let private runEpisode (context: ReleaseContext) (operator: ReleaseOperator) (rng: Random) (episode: Episode) =
    task {
        let anyStep () = Nemesis.pick rng (ReleaseStep.Promote :: ReleaseStep.Promote :: List.except [ ReleaseStep.Bake ] Scenario.steps)

        if episode.Step <> ReleaseStep.Init then
            do! operator.Perform(anyStep ())
            do! operator.Perform ReleaseStep.Promote

        let! step = operator.Prepare episode.Step
        let! fault = Disruptions.prepare context rng episode
        let first = if episode.Timing = Before then fault () else step ()
        // Most steps take a few milliseconds.
        let delay =
            Nemesis.randomDuration rng 0.0 (if episode.Step = ReleaseStep.Init || episode.Step = ReleaseStep.Bake then 0.3 else 0.004)

        do! if episode.Timing = During then Task.Delay(delay, TimeProvider.System) else first :> Task
        let timing = if episode.Timing = During && first.IsCompleted then After else episode.Timing
        let! outcomes = Task.WhenAll(if timing = Before then [ step (); first ] else [ first; fault () ])
        if not outcomes[0] then do! operator.Perform episode.Step
        do! operator.Perform(anyStep ())
        // Longer than an election timeout, in case the steps did not need the isolated node.
        if episode.Fault = Disruption.IsolateLeader then do! Task.Delay(TimeSpan.FromSeconds 0.8, TimeProvider.System)
        do! context.Sites.Isolate []
        return if outcomes[1] then Some { episode with Timing = timing } else None
    }

/// Takes a cache to every site. At each one, it must arrive at the content of that ring without any further write.
let private visitAllSites (context: ReleaseContext) (cache: AliasCache) : Task =
    let visit (node: NodeId) () =
        task {
            let! rings = StagedTable.rings context node
            let isCorrect () = cache.Content = Some rings[context.Rings[node.Site]].Content
            if not (isCorrect ()) then do! Calls.tryCall (fun () -> cache.Follow(node, TimeSpan.FromSeconds 0.3)) :> Task
            return if isCorrect () then Some() else None
        }

    task {
        for site in [ 0; 1; 2; 0 ] do
            do! context.Sites.WaitFor($"the content of site {site} in the {cache.Name}", visit (context.Sites.NodesOf site).Head)
    }

/// The sites of each library cache. The last one moves to another ring when its node fails.
let private librarySites = [ [ 0 ]; [ 1 ]; [ 2 ]; [ 1; 2; 0 ] ]

let private startLibraryCaches (context: ReleaseContext) =
    let describe (sites: int list) =
        let ports = [ for node in List.collect context.Sites.NodesOf sites -> context.Sites.Endpoint(node).Port ]
        $"""library cache at {sites |> List.map NodeId.siteName |> String.concat "+"}""", Flags.table, ports

    new RecordedCaches(List.map describe librarySites, "", context.Recorder.Published)

/// Each library cache must arrive at the content of the ring of one of its sites, and say that it is current.
let private awaitLibraryCaches (context: ReleaseContext) (caches: RecordedCaches) : Task =
    let hasArrived (sites: int list) (cache: RecordedCache) () =
        task {
            let! rings = StagedTable.rings context context.Sites.LeaderNodes.Head
            let contents = [ for site in sites -> rings[context.Rings[site]].Content ]
            let isCorrect = cache.Copy |> Option.exists (fun copy -> List.contains copy.Content contents)
            return if isCorrect && cache.Problem.IsNone then Some() else None
        }

    task {
        for sites, cache in List.zip librarySites caches.All do
            do! context.Sites.WaitFor($"the content of its ring and the state Current in the {cache.Name}", hasArrived sites cache)
    }

let private perform (context: ReleaseContext) (rng: Random) (episodes: Episode list) (onCovered: Episode -> unit) =
    task {
        let sites = context.Sites
        let! _ = Task.WhenAll [ for host in sites.Hosts.Values -> host.WaitForReady() ]
        if sites.LeaderSite <> 0 then do! Disruptions.promote sites 0 false
        do! StagedTable.recreate sites
        use readers = new Readers(context, rng)
        use libraryCaches = startLibraryCaches context
        let operator = ReleaseOperator(context, Random(rng.Next()))
        // After a violation the nodes may never converge, so the run does not wait for that.
        let isClean () = (ReleaseChecks.findings context.Recorder.Timeline).IsEmpty

        for episode in episodes do
            if isClean () then
                let! actual = runEpisode context operator rng episode
                Option.iter onCovered actual
                if isClean () then do! StagedTable.converge context

        if isClean () then
            // The rings must differ during the tour.
            do! operator.Perform ReleaseStep.Start
            do! readers.Stop()
            do! Task.WhenAll(List.map (visitAllSites context) readers.Roaming)
            do! awaitLibraryCaches context libraryCaches
            do! operator.Perform ReleaseStep.Abort
            if isClean () then do! StagedTable.converge context
            if isClean () then do! awaitLibraryCaches context libraryCaches
    }

type RunResult =
    {
        Outcome: Verdict
        /// Each with the name of its check.
        Violations: (string * string) list
        Covered: Episode list
        Recorded: Timeline
    }

/// Plays the run of a seed, and prints its verdict.
let private runSeed (sites: RingSites) (seed: int) =
    let journal, clock, rng = sites.Journal, RunClock(), Steps.randomOf seed
    let episodes = Scenario.ofSeed seed
    let bakes = rng.Next 4 = 0 || episodes |> List.exists (fun episode -> episode.Step = ReleaseStep.Bake)
    let recorder = TimelineRecorder(journal.Clock, TimeSpan.FromSeconds(if bakes then 0.2 else 3600.0))
    let context = { Sites = sites; Recorder = recorder; Rings = List.randomShuffleWith rng [ 0..2 ] }
    let covered = ResizeArray<Episode>()

    try
        (perform context rng episodes covered.Add).GetAwaiter().GetResult()
    with
    | :? TimeoutException when not journal.Findings.IsEmpty -> ()
    | e -> journal.AddFailure(string e)

    for host in sites.Hosts.Values do
        host.CheckExit()
        host.Process |> Option.iter (fun node -> List.iter journal.AddFinding node.InternalErrors)

    let run = recorder.Timeline

    let violations =
        ReleaseChecks.findings run
        @ [ for found in journal.Findings -> "nodes", found ]
        @ [ for failure in journal.Failures -> "the checker itself", failure ]

    let verdict, reasons =
        match violations, ReleaseChecks.coverageGaps run @ [ if covered.Count = 0 then "no fault was injected" ] with
        | [], [] -> Passed, []
        | [], gaps -> Verdict.Void, gaps
        | _ -> Failed, [ for name, found in List.groupBy fst violations -> $"{name} ({found.Length}): {snd found.Head}" ]

    printfn $"""seed {seed}: {(string verdict).ToUpperInvariant()} after %.0f{clock.Seconds} s: {String.Join(", ", covered)}"""
    reasons |> List.iter (fun reason -> printfn $"    {(reason.Split '\n')[0]}")

    { Outcome = verdict
      Violations = violations
      Covered = List.ofSeq covered
      Recorded = run }

let private transcript (result: RunResult) (steps: string seq) (sites: RingSites) =
    [ for name, found in List.truncate 50 result.Violations do
          $"{name}: {found}"
      yield! steps
      yield! List.map string result.Recorded.Readings
      for host in sites.Hosts.Values do
          for node in Option.toList host.Process do
              $"\n--- {host.Name} printed last:\n{node.Output}" ]

/// Starts nodes, and plays runs on them until one fails or no more are wanted.
let runUntilFailure (options: SequenceOptions) (target: int) (stop: CancellationToken) (from: Tally) : RunResult list =
    let running =
        task {
            let clock, logLines, results = RunClock(), ConcurrentQueue<string>(), ResizeArray<RunResult>()

            let log (message: string) =
                let line = $"%9.3f{clock.Seconds} s  %s{message}"
                logLines.Enqueue line
                options.Log line

            use! server = ToxiproxyServer.StartAsync(Some from.NextSeed, CancellationToken.None)
            use! sites = RingSites.Open(options.Regatta, server.Url, Journal(clock, log))
            let mutable tally = from

            while Tally.shouldContinue target tally && tally.FailedSeeds = from.FailedSeeds && not stop.IsCancellationRequested do
                logLines.Clear()
                let seed = tally.NextSeed
                let! result = Task.Factory.StartNew((fun () -> runSeed sites seed), TaskCreationOptions.LongRunning)
                results.Add result
                tally <- Tally.add tally result.Outcome

                if result.Outcome <> Passed then
                    Directory.CreateDirectory options.Output |> ignore
                    File.WriteAllLines(Path.Combine(options.Output, $"run-{seed}.txt"), transcript result logLines sites)

            return List.ofSeq results
        }

    running.GetAwaiter().GetResult()

let private totals (runs: Timeline list) =
    let count (matches: Timeline -> Reading -> bool) = runs |> List.sumBy (fun run -> (List.filter (matches run) run.Readings).Length)
    let unknown = runs |> List.collect _.Actions |> List.filter (fun action -> not action.IsAcknowledged)

    let isCompared (run: Timeline) =
        let listed = run.Readings |> List.filter (fun read -> not read.Source.IsWatched) |> List.map _.Listing.Revision |> set
        fun (reading: Reading) -> reading.Source.IsWatched && listed.Contains reading.Listing.Revision

    let reads, cached = count (fun _ read -> not read.Source.IsWatched), count (fun _ read -> read.Source.IsWatched)
    let baked = runs |> List.filter ReleaseChecks.hasAutomaticPass

    $"{reads} reads, {cached} cache updates ({count isCompared} compared with a read at their revision), "
    + $"{runs |> List.sumBy _.Published.Length} updates of library caches, "
    + $"{unknown.Length} steps with an unknown outcome, {baked.Length} runs in which a ring passed by itself"

/// Plays runs from a seed on, and prints what they covered. Void runs do not count.
let runMany (options: SequenceOptions) (seed: int) (target: int) (stop: CancellationToken) : Verdict =
    let results = ResizeArray<RunResult>()
    let tally () = results |> Seq.map _.Outcome |> Seq.fold Tally.add (Tally.from seed)

    while Tally.shouldContinue target (tally ()) && not stop.IsCancellationRequested do
        results.AddRange(runUntilFailure options target stop (tally ()))

    let counted, final = results |> Seq.filter (fun result -> result.Outcome <> Verdict.Void) |> List.ofSeq, tally ()
    Scenario.coverage (List.collect _.Covered counted) |> List.iter (printfn "%s")
    printfn $"{totals (List.map _.Recorded counted)}"
    Tally.printSummary "releases" "runs" options seed target final
