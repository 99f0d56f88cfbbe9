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
        Say: string -> unit
    }

type SequenceKind =
    | Commands
    /// All sites are witnesses, and the steps try to get two leader sites.
    | Witnesses

let private episodesOf kind seed = if kind = Witnesses then Steps.withWitnesses seed else Steps.ofSeed seed

/// Writes a megabyte that cannot be compressed, so that a fetch over a slow link takes seconds, and then the anchor.
let private fill (leader: Endpoint) (token: string) (draw: Random) =
    task {
        let put (key: string) (value: byte array) =
            let request = V1.PutRequest(Table = Calls.bytes Layout.kept, Key = Calls.bytes key, Value = ByteString.CopyFrom value)
            V1.KV.KVClient(leader.V1).PutAsync(request, Calls.within 60.0 token).ResponseAsync :> Task

        for number in 1..16 do
            let value = Array.zeroCreate<byte> 65_536
            draw.NextBytes value
            do! put $"ballast/{number}" value

        do! put Layout.anchor "always"B
    }

let private perform kind (sites: Deployment) (seed: int) (history: History) (journal: Journal) =
    task {
        use scratch = new Scratch()
        let! _ = sites.Hosts.Head.Ready()
        let! tokens = Tokens.create sites.Endpoints.Head
        do! fill sites.Endpoints.Head tokens.Admin (Random seed)
        let operator = Operator(sites, tokens, scratch.Sub "backups", history, journal)
        let! first = operator.Settle()
        let mutable leader = first
        if kind = Witnesses && first.IsSome then do! operator.NameWitnesses first.Value

        use applications =
            new Applications(sites.Endpoints, tokens, history, seed, slowdown = 1, readsGlobally = (kind = Witnesses))

        let episodes = episodesOf kind seed

        for number in 1 .. episodes.Length do
            if leader.IsSome then
                do! operator.Play(episodes[number - 1], leader.Value)
                let! next = operator.Settle()
                leader <- next
                // What clients see after the sites have met, before the next episode can hide it.
                do! operator.LetClientsWork()

        if leader.IsSome then
            do! applications.StopWork()
            do! operator.Conclude(leader.Value, applications.Caches)
    }

/// For people: all commands with their output, and the last lines of each node.
let private account (history: Entry list) (sites: Deployment) =
    [ for entry in history do
          let time = $"%.1f{float entry.During.Began / 1e6} to %.1f{float entry.During.Ended / 1e6} s"

          match entry.Event with
          | Ran(code, printed) -> $"{time}  {entry.By}: exit code {code}\n{printed.TrimEnd()}"
          | Split
          | Met
          | Wiped _ -> $"{time}  {entry.Event}"
          | _ -> ()
      for host in sites.Hosts do
          for node in Option.toList host.Process do
              $"\n--- site {host.Place.Site} printed last:\n{node.Output}" ]

/// Runs the sequence of a seed. Returns its verdict, and the reasons if it has not passed.
let play kind (options: SequenceOptions) (seed: int) : Task<Verdict * string list> =
    task {
        let! server = ToxiproxyServer.StartAsync(Some seed, CancellationToken.None)
        use _ = server
        let clock = RunClock()
        let said = Collections.Concurrent.ConcurrentQueue<string>()

        let say (what: string) =
            let line = $"%7.1f{clock.Seconds} s  %s{what}"
            said.Enqueue line
            options.Say line

        let journal = Journal(clock, say)
        let history = History(fun () -> clock.Now)
        use! sites = Deployment.Open(options.Regatta, server.Url, journal)

        try
            do! perform kind sites seed history journal
        with e ->
            journal.Fails(string e)

        let entries = history.Entries
        let details = account entries sites

        for host in sites.Hosts do
            do! host.Kill()

        // The sites share a clock and restore nothing, so a later leader site has higher revisions.
        let rivals = if kind = Witnesses then HistoryChecks.oneLeaderSite (fun _ -> Some) entries else []

        let checks =
            HistoryChecks.findings entries
            @ [ "one leader site", rivals; "nodes", journal.Findings; "the checker itself", journal.Failures ]
            |> List.filter (snd >> List.isEmpty >> not)

        let verdict, reasons =
            match checks, HistoryChecks.lacks entries with
            | [], [] -> Passed, []
            | [], lacks -> Void, lacks
            | _ -> Failed, [ for name, found in checks -> $"{name} ({found.Length}): {found.Head}" ]

        if verdict <> Passed then
            Directory.CreateDirectory options.Output |> ignore
            let found = checks |> List.collect (snd >> List.truncate 20)
            File.WriteAllLines(Path.Combine(options.Output, $"sequence-{seed}.txt"), reasons @ found @ List.ofSeq said @ details)

        return verdict, reasons
    }

/// How far a run of many sequences has come.
type Tally =
    { NextSeed: int
      Passed: int
      FailedSeeds: int list
      VoidInARow: int }

    /// Void sequences do not count.
    member tally.Counted = tally.Passed + tally.FailedSeeds.Length

module Tally =
    let from seed = { NextSeed = seed; Passed = 0; FailedSeeds = []; VoidInARow = 0 }

    let add (tally: Tally) (verdict: Verdict) =
        let next = { tally with NextSeed = tally.NextSeed + 1; VoidInARow = 0 }

        match verdict with
        | Passed -> { next with Passed = tally.Passed + 1 }
        | Failed -> { next with FailedSeeds = tally.FailedSeeds @ [ tally.NextSeed ] }
        | Void -> { next with VoidInARow = tally.VoidInARow + 1 }

    let goesOn (wanted: int) (tally: Tally) = tally.Counted < wanted && tally.VoidInARow < 3

    /// A run that ends early is void.
    let verdict (wanted: int) (tally: Tally) =
        if not tally.FailedSeeds.IsEmpty then Failed
        elif tally.Passed >= max wanted 1 then Passed
        else Void

    /// Prints the totals and how to continue, and returns the verdict.
    let conclude (command: string) (noun: string) (options: SequenceOptions) (seed: int) (wanted: int) (tally: Tally) =
        printfn $"{tally.Passed} {noun} passed, {tally.FailedSeeds.Length} failed, {tally.NextSeed - seed - tally.Counted} void"

        if not tally.FailedSeeds.IsEmpty then
            printfn $"""failed seeds: {String.Join(", ", tally.FailedSeeds)}; see {Path.GetFullPath options.Output}"""

        if tally.Counted < wanted then
            printfn $"continue with: {command} --seed {tally.NextSeed} --{noun} {wanted - tally.Counted}"

        verdict wanted tally

/// Runs sequences from a seed on, and prints a line for each. When it is stopped, it ends the present one and says how to continue.
let playMany kind (options: SequenceOptions) (seed: int) (wanted: int) (stop: CancellationToken) : Verdict =
    let mutable tally = Tally.from seed

    while Tally.goesOn wanted tally && not stop.IsCancellationRequested do
        let clock = RunClock()
        let verdict, reasons = (play kind options tally.NextSeed).GetAwaiter().GetResult()
        let steps = episodesOf kind tally.NextSeed |> List.map Steps.show |> String.concat "; "
        printfn $"seed {tally.NextSeed}: {(string verdict).ToUpperInvariant()} after %.0f{clock.Seconds} s: {steps}"

        for reason in reasons do
            printfn $"    {(reason.Split '\n')[0]}"

        tally <- Tally.add tally verdict

    Tally.conclude (if kind = Witnesses then "witnesses" else "operators") "sequences" options seed wanted tally
