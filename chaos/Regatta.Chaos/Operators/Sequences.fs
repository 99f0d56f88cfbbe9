/// Runs sequences of operators' commands against real nodes, one for each seed.
module Regatta.Chaos.Operators.Sequences

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Regatta.Chaos
open Regatta.Chaos.Report
open Regatta.Protocol
open Regatta.Testing.Nodes
open Regatta.Toxiproxy

[<NoComparison; NoEquality>]
type SequenceOptions =
    {
        /// The path of the program that nodes and operators run.
        Regatta: string
        /// The directory for the accounts of sequences that have not passed.
        Output: string
        Log: string -> unit
    }

type SequenceKind =
    | Commands
    /// All sites are witnesses, and the steps try to get two leader sites.
    | Witnesses

let private episodesOf kind seed = if kind = Witnesses then Steps.withWitnesses seed else Steps.ofSeed seed

/// Writes a megabyte that cannot be compressed, so that a fetch over a slow link takes seconds, and then the anchor.
let private fill (leader: Endpoint) (token: string) (rng: Random) =
    task {
        let put (key: string) (value: byte array) =
            let request =
                V1.PutRequest(Table = Calls.bytes Layout.permanentTable, Key = Calls.bytes key, Value = ByteString.CopyFrom value)

            V1.KV.KVClient(leader.V1).PutAsync(request, Calls.withTimeout 60.0 token).ResponseAsync :> Task

        for number in 1..16 do
            let value = Array.zeroCreate<byte> 65_536
            rng.NextBytes value
            do! put $"ballast/{number}" value

        do! put Layout.anchorKey "always"B
    }

/// For each table, a library cache at each site, and one that has the endpoints of all sites.
let private cachesOf (sites: Deployment) (rng: Random) =
    [ for table in Layout.tables do
          for site in sites.Endpoints do
              $"library cache of {table} at {site.Name}", table, [ site.Port ]

          $"roaming library cache of {table}", table, sites.Endpoints |> List.map _.Port |> List.randomShuffleWith rng ]

let private perform kind (sites: Deployment) (seed: int) (history: History) (journal: Journal) =
    task {
        use scratch = new TempDirectory()
        let! _ = sites.Hosts.Head.WaitForReady()
        let! tokens = Tokens.create sites.Endpoints.Head
        do! fill sites.Endpoints.Head tokens.Admin (Random seed)
        let operator = Operator(sites, tokens, scratch.PathOf "backups", history, journal)
        let! first = operator.Converge()
        let mutable leader = first
        if kind = Witnesses && first.IsSome then do! operator.SetWitnesses first.Value

        use applications =
            new Applications(sites.Endpoints, tokens, history, seed, slowdown = 1, readsGlobally = (kind = Witnesses))

        use libraryCaches = new RecordedCaches(cachesOf sites (Random seed), tokens.Admin, history)
        let episodes = episodesOf kind seed

        for number in 1 .. episodes.Length do
            if leader.IsSome then
                do! operator.Run(episodes[number - 1], leader.Value)
                let! next = operator.Converge()
                leader <- next
                // What clients see after the sites have met, before the next episode can hide it.
                do! operator.WaitForWrites()

        if leader.IsSome then
            do! applications.StopWork()
            do! operator.RecordFinalState(leader.Value, applications.Caches, libraryCaches.All)
    }

/// For people: all commands with their output, and the last lines of each node.
let private transcript (history: Entry list) (sites: Deployment) =
    [ for entry in history do
          let time = $"%.1f{float entry.During.Began / 1e6} to %.1f{float entry.During.Ended / 1e6} s"

          match entry.Event with
          | Ran(code, output) -> $"{time}  {entry.Actor}: exit code {code}\n{output.TrimEnd()}"
          | Split
          | Met
          | Wiped _ -> $"{time}  {entry.Event}"
          | _ -> ()
      for host in sites.Hosts do
          for node in Option.toList host.Process do
              $"\n--- site {host.NodeId.Site} printed last:\n{node.Output}" ]

/// Runs the sequence of a seed. Returns its verdict, and the reasons if it has not passed.
let run kind (options: SequenceOptions) (seed: int) : Task<Verdict * string list> =
    task {
        let! server = ToxiproxyServer.StartAsync(Some seed, CancellationToken.None)
        use _ = server
        let clock = RunClock()
        let logLines = Collections.Concurrent.ConcurrentQueue<string>()

        let log (message: string) =
            let line = $"%7.1f{clock.Seconds} s  %s{message}"
            logLines.Enqueue line
            options.Log line

        let journal = Journal(clock, log)
        let history = History(fun () -> clock.Now)
        use! sites = Deployment.Open(options.Regatta, server.Url, journal)

        try
            do! perform kind sites seed history journal
        with e ->
            journal.AddFailure(string e)

        let entries = history.Entries
        let details = transcript entries sites

        for host in sites.Hosts do
            do! host.Kill()

        // The sites share a clock and restore nothing, so a later leader site has higher revisions.
        let splitBrain = if kind = Witnesses then HistoryChecks.oneLeaderSite (fun _ -> Some) entries else []

        let checks =
            HistoryChecks.findings entries
            @ [ "one leader site", splitBrain; "nodes", journal.Findings; "the checker itself", journal.Failures ]
            |> List.filter (snd >> List.isEmpty >> not)

        let verdict, reasons =
            match checks, HistoryChecks.coverageGaps entries with
            | [], [] -> Passed, []
            | [], gaps -> Void, gaps
            | _ -> Failed, [ for name, findings in checks -> $"{name} ({findings.Length}): {findings.Head}" ]

        if verdict <> Passed then
            Directory.CreateDirectory options.Output |> ignore
            let findings = checks |> List.collect (snd >> List.truncate 20)
            File.WriteAllLines(Path.Combine(options.Output, $"sequence-{seed}.txt"), reasons @ findings @ List.ofSeq logLines @ details)

        return verdict, reasons
    }

/// How far a run of many sequences has come.
type Tally =
    { NextSeed: int
      Passed: int
      FailedSeeds: int list
      ConsecutiveVoid: int }

    /// Void sequences do not count.
    member tally.Counted = tally.Passed + tally.FailedSeeds.Length

module Tally =
    let from seed = { NextSeed = seed; Passed = 0; FailedSeeds = []; ConsecutiveVoid = 0 }

    let add (tally: Tally) (verdict: Verdict) =
        let next = { tally with NextSeed = tally.NextSeed + 1; ConsecutiveVoid = 0 }

        match verdict with
        | Passed -> { next with Passed = tally.Passed + 1 }
        | Failed -> { next with FailedSeeds = tally.FailedSeeds @ [ tally.NextSeed ] }
        | Void -> { next with ConsecutiveVoid = tally.ConsecutiveVoid + 1 }

    let shouldContinue (target: int) (tally: Tally) = tally.Counted < target && tally.ConsecutiveVoid < 3

    /// A run that ends early is void.
    let verdict (target: int) (tally: Tally) =
        if not tally.FailedSeeds.IsEmpty then Failed
        elif tally.Passed >= max target 1 then Passed
        else Void

    /// Prints the totals and how to continue, and returns the verdict.
    let printSummary (command: string) (noun: string) (options: SequenceOptions) (seed: int) (target: int) (tally: Tally) =
        printfn $"{tally.Passed} {noun} passed, {tally.FailedSeeds.Length} failed, {tally.NextSeed - seed - tally.Counted} void"

        if not tally.FailedSeeds.IsEmpty then
            printfn $"""failed seeds: {String.Join(", ", tally.FailedSeeds)}; see {Path.GetFullPath options.Output}"""

        if tally.Counted < target then
            printfn $"continue with: {command} --seed {tally.NextSeed} --{noun} {target - tally.Counted}"

        verdict target tally

/// Runs sequences from a seed on, and prints a line for each. When it is stopped, it ends the present one and says how to continue.
let runMany kind (options: SequenceOptions) (seed: int) (target: int) (stop: CancellationToken) : Verdict =
    let mutable tally = Tally.from seed

    while Tally.shouldContinue target tally && not stop.IsCancellationRequested do
        let clock = RunClock()
        let verdict, reasons = (run kind options tally.NextSeed).GetAwaiter().GetResult()
        let steps = episodesOf kind tally.NextSeed |> List.map Steps.show |> String.concat "; "
        printfn $"seed {tally.NextSeed}: {(string verdict).ToUpperInvariant()} after %.0f{clock.Seconds} s: {steps}"

        for reason in reasons do
            printfn $"    {(reason.Split '\n')[0]}"

        tally <- Tally.add tally verdict

    Tally.printSummary (if kind = Witnesses then "witnesses" else "operators") "sequences" options seed target tally
