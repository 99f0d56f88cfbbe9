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
let private playEpisode (context: ReleaseContext) (operator: ReleaseOperator) (draw: Random) (episode: Episode) =
    task {
        let anyStep () = Nemesis.one draw (ReleaseStep.Promote :: ReleaseStep.Promote :: List.except [ ReleaseStep.Bake ] Scenario.steps)

        if episode.Step <> ReleaseStep.Init then
            do! operator.Take(anyStep ())
            do! operator.Take ReleaseStep.Promote

        let! step = operator.Prepare episode.Step
        let! fault = Disruptions.aim context draw episode
        let first = if episode.Timing = Before then fault () else step ()
        // Most steps take a few milliseconds.
        let delay =
            Nemesis.between draw 0.0 (if episode.Step = ReleaseStep.Init || episode.Step = ReleaseStep.Bake then 0.3 else 0.004)

        do! if episode.Timing = During then Task.Delay(delay, TimeProvider.System) else first :> Task
        let timing = if episode.Timing = During && first.IsCompleted then After else episode.Timing
        let! outcomes = Task.WhenAll(if timing = Before then [ step (); first ] else [ first; fault () ])
        if not outcomes[0] then do! operator.Take episode.Step
        do! operator.Take(anyStep ())
        // Longer than an election timeout, in case the steps did not need the isolated node.
        if episode.Fault = Disruption.IsolateLeader then do! Task.Delay(TimeSpan.FromSeconds 0.8, TimeProvider.System)
        do! context.Sites.Isolate []
        return if outcomes[1] then Some { episode with Timing = timing } else None
    }

/// Takes a cache to every site. At each one, it must arrive at the content of that ring without any further write.
let private tour (context: ReleaseContext) (cache: AliasCache) : Task =
    let visit (node: Place) () =
        task {
            let! rings = StagedTable.rings context node
            let isCorrect () = cache.Content = Some rings[context.Rings[node.Site]].Content
            if not (isCorrect ()) then do! Calls.attempt (fun () -> cache.Follow(node, TimeSpan.FromSeconds 0.3)) :> Task
            return if isCorrect () then Some() else None
        }

    task {
        for site in [ 0; 1; 2; 0 ] do
            do! context.Sites.Until($"the content of site {site} in the {cache.Name}", visit (context.Sites.NodesOf site).Head)
    }

let private perform (context: ReleaseContext) (draw: Random) (episodes: Episode list) (met: Episode -> unit) =
    task {
        let sites = context.Sites
        let! _ = Task.WhenAll [ for host in sites.Hosts.Values -> host.Ready() ]
        if sites.LeaderSite <> 0 then do! Disruptions.promote sites 0 false
        do! StagedTable.recreate sites
        use readers = new Readers(context, draw)
        let operator = ReleaseOperator(context, Random(draw.Next()))
        // After a violation the nodes may never converge, so the run does not wait for that.
        let isClean () = (ReleaseChecks.findings context.Recorder.Timeline).IsEmpty

        for episode in episodes do
            if isClean () then
                let! played = playEpisode context operator draw episode
                Option.iter met played
                if isClean () then do! StagedTable.converge context

        if isClean () then
            // The rings must differ during the tour.
            do! operator.Take ReleaseStep.Start
            do! readers.Stop()
            do! Task.WhenAll(List.map (tour context) readers.Roaming)
            do! operator.Take ReleaseStep.Abort
            if isClean () then do! StagedTable.converge context
    }

type RunResult =
    {
        Outcome: Verdict
        /// Each with the name of its check.
        Violations: (string * string) list
        Met: Episode list
        Recorded: Timeline
    }

/// Plays the run of a seed, and prints its verdict.
let private play (sites: RingSites) (seed: int) =
    let journal, clock, draw = sites.Journal, RunClock(), Steps.randomOf seed
    let episodes = Scenario.ofSeed seed
    let bakes = draw.Next 4 = 0 || episodes |> List.exists (fun episode -> episode.Step = ReleaseStep.Bake)
    let recorder = TimelineRecorder(journal.Clock, TimeSpan.FromSeconds(if bakes then 0.2 else 3600.0))
    let context = { Sites = sites; Recorder = recorder; Rings = List.randomShuffleWith draw [ 0..2 ] }
    let met = ResizeArray<Episode>()

    try
        (perform context draw episodes met.Add).GetAwaiter().GetResult()
    with
    | :? TimeoutException when not journal.Findings.IsEmpty -> ()
    | e -> journal.Fails(string e)

    for host in sites.Hosts.Values do
        host.Look()
        host.Process |> Option.iter (fun node -> List.iter journal.Finds node.Mistakes)

    let run = recorder.Timeline

    let violations =
        ReleaseChecks.findings run
        @ [ for found in journal.Findings -> "nodes", found ]
        @ [ for failure in journal.Failures -> "the checker itself", failure ]

    let verdict, reasons =
        match violations, ReleaseChecks.gaps run @ [ if met.Count = 0 then "no fault was injected" ] with
        | [], [] -> Passed, []
        | [], gaps -> Verdict.Void, gaps
        | _ -> Failed, [ for name, found in List.groupBy fst violations -> $"{name} ({found.Length}): {snd found.Head}" ]

    printfn $"""seed {seed}: {(string verdict).ToUpperInvariant()} after %.0f{clock.Seconds} s: {String.Join(", ", met)}"""
    reasons |> List.iter (fun reason -> printfn $"    {(reason.Split '\n')[0]}")
    { Outcome = verdict; Violations = violations; Met = List.ofSeq met; Recorded = run }

let private account (result: RunResult) (steps: string seq) (sites: RingSites) =
    [ for name, found in List.truncate 50 result.Violations do
          $"{name}: {found}"
      yield! steps
      yield! List.map string result.Recorded.Readings
      for host in sites.Hosts.Values do
          for node in Option.toList host.Process do
              $"\n--- {host.Name} printed last:\n{node.Output}" ]

/// Starts nodes, and plays runs on them until one fails or no more are wanted.
let playUntilFailure (options: SequenceOptions) (wanted: int) (stop: CancellationToken) (from: Tally) : RunResult list =
    let playing =
        task {
            let clock, said, results = RunClock(), ConcurrentQueue<string>(), ResizeArray<RunResult>()

            let say (what: string) =
                let line = $"%9.3f{clock.Seconds} s  %s{what}"
                said.Enqueue line
                options.Say line

            use! server = ToxiproxyServer.StartAsync(Some from.NextSeed, CancellationToken.None)
            use! sites = RingSites.Open(options.Regatta, server.Url, Journal(clock, say))
            let mutable tally = from

            while Tally.goesOn wanted tally && tally.FailedSeeds = from.FailedSeeds && not stop.IsCancellationRequested do
                said.Clear()
                let seed = tally.NextSeed
                let! result = Task.Factory.StartNew((fun () -> play sites seed), TaskCreationOptions.LongRunning)
                results.Add result
                tally <- Tally.add tally result.Outcome

                if result.Outcome <> Passed then
                    Directory.CreateDirectory options.Output |> ignore
                    File.WriteAllLines(Path.Combine(options.Output, $"run-{seed}.txt"), account result said sites)

            return List.ofSeq results
        }

    playing.GetAwaiter().GetResult()

let private totals (runs: Timeline list) =
    let count (counts: Timeline -> Reading -> bool) = runs |> List.sumBy (fun run -> (List.filter (counts run) run.Readings).Length)
    let unknown = runs |> List.collect _.Actions |> List.filter (fun action -> not action.IsAcknowledged)

    let isCompared (run: Timeline) =
        let listed = run.Readings |> List.filter (fun read -> not read.Source.IsWatched) |> List.map _.Listing.Revision |> set
        fun (reading: Reading) -> reading.Source.IsWatched && listed.Contains reading.Listing.Revision

    let reads, cached = count (fun _ read -> not read.Source.IsWatched), count (fun _ read -> read.Source.IsWatched)
    let baked = runs |> List.filter ReleaseChecks.hasAutomaticPass

    $"{reads} reads, {cached} cache updates ({count isCompared} compared with a read at their revision), "
    + $"{unknown.Length} steps with an unknown outcome, {baked.Length} runs in which a ring passed by itself"

/// Plays runs from a seed on, and prints what they covered. Void runs do not count.
let playMany (options: SequenceOptions) (seed: int) (wanted: int) (stop: CancellationToken) : Verdict =
    let results = ResizeArray<RunResult>()
    let tally () = results |> Seq.map _.Outcome |> Seq.fold Tally.add (Tally.from seed)

    while Tally.goesOn wanted (tally ()) && not stop.IsCancellationRequested do
        results.AddRange(playUntilFailure options wanted stop (tally ()))

    let counted, final = results |> Seq.filter (fun result -> result.Outcome <> Verdict.Void) |> List.ofSeq, tally ()
    Scenario.coverage (List.collect _.Met counted) |> List.iter (printfn "%s")
    printfn $"{totals (List.map _.Recorded counted)}"
    Tally.conclude "releases" "runs" options seed wanted final
