/// The command `run`, and what the other commands share with it.
module internal Regatta.Chaos.RunCommand

open System
open System.CommandLine
open System.IO
open System.Runtime.InteropServices
open System.Threading
open Regatta.Chaos.Report
open Regatta.Testing.Nodes

/// The command line with the random seed.
let private rerunCommand (seed: int) =
    let args = List.ofArray (Environment.GetCommandLineArgs()[1..])

    let rec withoutSeed (words: string list) =
        match words with
        | "--seed" :: _ :: rest -> withoutSeed rest
        | word :: rest when word.StartsWith("--seed=", StringComparison.Ordinal) -> withoutSeed rest
        | word :: rest -> (if word.Contains '*' then $"\"{word}\"" else word) :: withoutSeed rest
        | [] -> []

    let words = String.concat " " (withoutSeed args)
    $"dotnet run -c Release --project chaos/Regatta.Chaos -- {words} --seed {seed}"

let log (isQuiet: bool) (message: string) = if not isQuiet then Console.WriteLine message

/// Cancelled by the first Ctrl-C. The second one ends the process at once, without stopping nodes and removing mounts.
let stopping = new CancellationTokenSource()

let stopOnSignal (context: PosixSignalContext) =
    if not stopping.IsCancellationRequested then
        context.Cancel <- true
        stopping.Cancel()

let verdictLine (record: RunRecord) (output: string) =
    let words =
        match record.Verdict with
        | Passed -> "PASSED"
        | Failed -> "FAILED"
        | Void -> "VOID"

    let page = Path.GetFullPath(Path.Combine(output, "report.html"))
    $"{words}: {record.Why}\nreport: {page}"

let exitCode (verdict: Verdict) =
    match verdict with
    | Passed -> 0
    | Failed -> 1
    | Void -> 3

let option<'a> (name: string) (description: string) (fallback: 'a) =
    Option<'a>(name, Description = description, DefaultValueFactory = (fun _ -> fallback))

let split (text: string) = text.Split(',', StringSplitOptions.RemoveEmptyEntries ||| StringSplitOptions.TrimEntries) |> List.ofArray

/// Runs with nodes that have the planted bug, or with the present build.
let withNodes (planted: string option) (run: string -> int) =
    match planted with
    | None -> run Build.regatta
    // The outer process has built them.
    | Some _ when Sandbox.isInside -> run Build.regatta
    | Some _ ->
        use nodes = new PlantedNodes()

        match nodes.Build planted with
        | Ok regatta -> run regatta
        | Error reason ->
            Console.Error.WriteLine reason
            2

let namespaces = option "--namespaces" "run each node in a network namespace, with TLS, DNS and faults of packets" false

let withNetwork (arguments: ParseResult) regatta (run: string -> int) =
    if arguments.GetRequiredValue namespaces then Sandbox.run regatta stopping (fun () -> run regatta) else run regatta

let runCommand () =
    let sites = option "--sites" "sites, the leader site included" 2
    let relays = option "--relays" "how many of the follower sites are relays, from which the others pull" 0
    let nodes = option "--nodes" "nodes of each site: 1, 3 or 5" 3
    let time = option "--time" "seconds of faults; starting, agreeing and checking come on top" 120

    let tableRun =
        option "--table-time" "the longest time in seconds for which one table is written to, before it is checked" 60

    let nemeses = option "--nemesis" "faults by name, with commas between them; NAME* for all that begin so" "all"
    let workloads = option "--workload" "workloads by name, with commas between them" "all"
    let seed = option "--seed" "what is random follows from it; 0: a new one" 0
    let output = option "--output" "the directory for the report" "chaos-report"
    let planted = option "--planted" "a bug of docs/contributing/planted-bugs.md that the nodes are built with" ""
    let engine = (option "--engine" "the nodes' raft.engine" "raft").AcceptOnlyFromAmong("raft", "dotnext")
    let toxiproxy = option "--toxiproxy" "the path of the original toxiproxy-server, to use instead of ours" ""

    let upgradeFrom =
        option "--upgrade-from" "the program of an older version, from which the nodes are upgraded during the run" ""

    let soak =
        option "--soak" "add TLS, releases and backups, and fail if the nodes' resources grow; --time then includes checking" false

    let crowd =
        option "--crowd" "add 2,000 watchers and 20,000 leases, rolling restarts, a planned promotion and a history break" false

    let quiet = option "--quiet" "only the verdict" false
    let command = Command("run", "Runs nodes, clients and faults, checks all that was seen, and writes a report.")

    for opt in [ sites :> Option; relays; nodes; time; tableRun; nemeses; workloads; seed; output; planted; engine; toxiproxy; quiet ] do
        command.Options.Add opt

    for opt in [ namespaces :> Option; upgradeFrom; soak; crowd ] do
        command.Options.Add opt

    command.SetAction(fun (arguments: ParseResult) ->
        let topology =
            { Sites = arguments.GetRequiredValue sites
              Relays = arguments.GetRequiredValue relays
              NodesPerSite = arguments.GetRequiredValue nodes }

        let previous, isSoak = arguments.GetRequiredValue upgradeFrom, arguments.GetRequiredValue soak
        let hasCrowd = arguments.GetRequiredValue crowd

        let chosen =
            match split (arguments.GetRequiredValue workloads) with
            | [ "all" ] -> Ok Workloads.all
            | names ->
                match names |> List.filter (fun name -> Workloads.all |> List.forall (fun workload -> workload.Name <> name)) with
                | [] -> Ok(Workloads.all |> List.filter (fun workload -> List.contains workload.Name names))
                | unknown -> Error $"there is no workload called {unknown.Head}; `list` shows them all"

        match Nemeses.select (split (arguments.GetRequiredValue nemeses)), chosen with
        | Error reason, _
        | _, Error reason ->
            Console.Error.WriteLine reason
            2
        | Ok _, _ when topology.Sites < 1 || not (List.contains topology.NodesPerSite [ 1; 3; 5 ]) ->
            Console.Error.WriteLine "there is at least 1 site, and a site has 1, 3 or 5 nodes"
            2
        | Ok _, Ok workloads when
            topology.Relays <> 0
            && (topology.Relays < 2 || topology.Leaves.IsEmpty || workloads |> List.forall (fun w -> w.Name <> "register"))
            ->
            Console.Error.WriteLine "a tree needs two relays, a site below them and the workload register: try --sites 4 --relays 2"
            2
        | Ok _, _ when topology.Relays <> 0 && arguments.GetRequiredValue namespaces ->
            Console.Error.WriteLine "the faults of a tree need proxies: leave out --relays or --namespaces"
            2
        | Ok _, _ when previous <> "" && (isSoak || topology.Sites < 2 || not (File.Exists previous)) ->
            Console.Error.WriteLine "--upgrade-from needs the path of a program and at least two sites, and excludes --soak"
            2
        | Ok _, _ when isSoak && (topology.Sites < 2 || topology.NodesPerSite < 3 || topology.Relays <> 0) ->
            Console.Error.WriteLine "--soak needs at least two sites of three nodes, and no relays"
            2
        | Ok _, _ when hasCrowd && (isSoak || previous <> "" || arguments.GetRequiredValue namespaces || topology.Sites < 2) ->
            Console.Error.WriteLine "--crowd needs at least two sites, and excludes --soak, --upgrade-from and --namespaces"
            2
        | Ok nemeses, Ok workloads ->
            let seed =
                match arguments.GetRequiredValue seed with
                | 0 -> Random.Shared.Next(1, Int32.MaxValue)
                | value -> value

            let output = arguments.GetRequiredValue output
            let planted = Some(arguments.GetRequiredValue planted) |> Option.filter ((<>) "")
            let length = TimeSpan.FromSeconds(float (arguments.GetRequiredValue time))

            let variant regatta =
                if isSoak then Soak.variant regatta length output
                elif previous <> "" then Upgrade.variant (Path.GetFullPath previous) regatta length
                elif hasCrowd then Crowd.variant regatta length
                else Variant.plain

            let options regatta =
                { Topology = topology
                  Namespaces = arguments.GetRequiredValue namespaces
                  Variant = variant regatta
                  Length = length
                  MaxTableTime = TimeSpan.FromSeconds(float (arguments.GetRequiredValue tableRun))
                  Nemeses = nemeses
                  Workloads = workloads
                  Seed = seed
                  Regatta = regatta
                  Engine = arguments.GetRequiredValue engine
                  Planted = planted
                  Output = output
                  Toxiproxy = Some(arguments.GetRequiredValue toxiproxy) |> Option.filter ((<>) "")
                  Command = rerunCommand
                  Log = log (arguments.GetRequiredValue quiet)
                  Stop = stopping.Token }

            let execute regatta =
                let options = options regatta
                options.Log $"seed {seed}; Ctrl-C ends the faults, checks what was seen so far, and writes the report"
                let record = (Run.execute options).GetAwaiter().GetResult()
                Console.WriteLine(verdictLine record output)
                exitCode record.Verdict

            withNodes planted (fun regatta -> withNetwork arguments regatta execute))

    command
