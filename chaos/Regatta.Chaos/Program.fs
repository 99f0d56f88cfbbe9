module Regatta.Chaos.Program

open System
open System.CommandLine
open System.IO
open System.Runtime.InteropServices
open Regatta.Chaos.Report
open Regatta.Chaos.RunCommand
open Regatta.Testing.Nodes

let private plantedCommand () =
    let names = option "--bug" "bugs by name, with commas between them" "all"
    let time = option "--time" "the most seconds for each" 300
    let seed = option "--seed" "what is random follows from it" 1
    let output = option "--output" "the directory for the reports" "chaos-planted"
    let verbose = option "--verbose" "say what happens" false
    let command = Command("planted", "Checks that planted bugs are found: builds the last commit with each of them.")

    for opt in [ names :> Option; time; seed; output; verbose ] do
        command.Options.Add opt

    command.SetAction(fun (arguments: ParseResult) ->
        match Planted.select (split (arguments.GetRequiredValue names)) with
        | Error reason ->
            Console.Error.WriteLine reason
            2
        | Ok bugs ->
            use nodes = new PlantedNodes()
            let timeout = TimeSpan.FromSeconds(float (arguments.GetRequiredValue time))

            let options (bug: string option) nemeses regatta =
                Planted.options
                    regatta
                    bug
                    nemeses
                    (arguments.GetRequiredValue seed)
                    (Path.Combine(arguments.GetRequiredValue output, defaultArg bug "none"))
                    (log (not (arguments.GetRequiredValue verbose)))
                    stopping.Token

            let control () =
                match nodes.Build None |> Result.map (options None [ "all" ]) with
                | Error reason ->
                    printfn $"""%-28s{"(none)"} NOT BUILT: {reason}"""
                    false
                | Ok options ->
                    let record = (Run.execute options).GetAwaiter().GetResult()
                    let verdict = ((verdictLine record "").Split '\n')[0]
                    printfn $"""%-28s{"(none)"} {verdict}"""
                    record.Verdict = Passed

            let find (name: string, nemeses: string) =
                match nodes.Build(Some name) |> Result.map (options (Some name) (split nemeses)) with
                | Error reason ->
                    printfn $"%-28s{name} NOT BUILT: {reason}"
                    false
                | Ok options ->
                    let found = (Planted.find options timeout).GetAwaiter().GetResult()

                    match found with
                    | Some(record, seconds) -> printfn $"%-28s{name} found after %3.0f{seconds} s: %s{(record.Why.Split '\n')[0]}"
                    | None -> printfn $"%-28s{name} NOT FOUND"

                    found.IsSome

            let findWith (name: string) (search: Operators.Sequences.SequenceOptions -> string option) =
                match nodes.Build(Some name) with
                | Error reason ->
                    printfn $"%-28s{name} NOT BUILT: {reason}"
                    false
                | Ok regatta ->
                    let options: Operators.Sequences.SequenceOptions =
                        { Regatta = regatta
                          Output = Path.Combine(arguments.GetRequiredValue output, name)
                          Log = log (not (arguments.GetRequiredValue verbose)) }

                    let found = search options
                    printfn "%-28s %s" name (defaultArg found "NOT FOUND")
                    found.IsSome

            let findInSequence (name: string, seed: int, check: string) =
                let kind = if check = "one leader site" then Operators.Sequences.Witnesses else Operators.Sequences.Commands

                findWith name (fun options ->
                    let _, reasons = (Operators.Sequences.run kind options seed).GetAwaiter().GetResult()

                    reasons
                    |> List.tryFind _.StartsWith($"{check} (", StringComparison.Ordinal)
                    |> Option.map ((+) $"found with seed {seed}: "))

            let findInReleases (name: string, check: string) =
                findWith name (fun options ->
                    seq { 1..5 }
                    |> Seq.collect (Operators.Sequences.Tally.from >> Releases.ReleaseRuns.runUntilFailure options 1 stopping.Token)
                    |> Seq.collect _.Violations
                    |> Seq.tryPick (fun (failed, found) -> if failed = check then Some $"found by {check}: {found}" else None))

            let controlPassed = control ()
            let operatorBugs = Planted.selectOperatorBugs (split (arguments.GetRequiredValue names))
            let releaseBugs = Planted.selectReleaseBugs (split (arguments.GetRequiredValue names))
            let outcomes = List.map find bugs @ List.map findInSequence operatorBugs @ List.map findInReleases releaseBugs
            let found = outcomes |> List.filter id |> List.length
            let controlResult = if controlPassed then "passed" else "did NOT pass"
            printfn $"{found} of {outcomes.Length} planted bugs were found; the run without a bug {controlResult}"
            if found = outcomes.Length && controlPassed then 0 else 1)

    command

let private alertsCommand () =
    let nemeses = option "--nemesis" "faults by name, with commas between them; NAME* for all that begin so" "all"
    let nodes = (option "--nodes" "nodes of each site" 3).AcceptOnlyFromAmong("3", "5")
    let factor = option "--factor" "the durations of the alerts' rules are divided by this" 10.0
    let seed = option "--seed" "what is random follows from it" 1
    let verbose = option "--verbose" "say what happens" false

    let command =
        Command("alerts", "Checks that each kind of fault fires the expected alert in a real Prometheus, and no other one.")

    for opt in [ nemeses :> Option; nodes; namespaces; factor; seed; verbose ] do
        command.Options.Add opt

    command.SetAction(fun (arguments: ParseResult) ->
        match Nemeses.select (split (arguments.GetRequiredValue nemeses)) with
        | Error reason ->
            Console.Error.WriteLine reason
            2
        | Ok _ when not (Machine.isInstalled "prometheus") ->
            Console.Error.WriteLine "the command prometheus is not installed; Debian's package has the same name"
            2
        | Ok chosen ->
            withNetwork arguments Build.regatta (fun regatta ->
                let options =
                    { Nemeses = chosen
                      NodesPerSite = arguments.GetRequiredValue nodes
                      Namespaces = arguments.GetRequiredValue namespaces
                      Speedup = arguments.GetRequiredValue factor
                      Seed = arguments.GetRequiredValue seed
                      Regatta = regatta
                      Log = log (not (arguments.GetRequiredValue verbose))
                      Stop = stopping.Token }

                if (AlertRun.run options).GetAwaiter().GetResult().IsEmpty then 0 else 1))

    command

/// A command that plays one scenario for each seed. `noun` is what it calls them.
let private seededCommand (name: string) (noun: string) (description: string) runMany =
    let count = option $"--{noun}" $"how many {noun} must pass" 1
    let seed = option "--seed" $"the first seed; later {noun} take the next numbers" 1
    let output = option "--output" $"the directory for the accounts of {noun} that have not passed" $"chaos-report/{name}"
    let regatta = option "--regatta" "the program of another build, for nodes and commands" ""
    let planted = option "--planted" "a bug of docs/contributing/planted-bugs.md that the nodes are built with" ""
    let verbose = option "--verbose" "say what happens" false
    let command = Command(name, description)

    for opt in [ count :> Option; seed; output; regatta; planted; verbose ] do
        command.Options.Add opt

    command.SetAction(fun (arguments: ParseResult) ->
        let tryGet (option: Option<string>) = Some(arguments.GetRequiredValue option) |> Option.filter ((<>) "")

        withNodes (tryGet planted) (fun built ->
            let options: Operators.Sequences.SequenceOptions =
                { Regatta = tryGet regatta |> Option.map Path.GetFullPath |> Option.defaultValue built
                  Output = arguments.GetRequiredValue output
                  Log = log (not (arguments.GetRequiredValue verbose)) }

            runMany options (arguments.GetRequiredValue seed) (arguments.GetRequiredValue count) stopping.Token |> exitCode))

    command

let private operatorsCommand () =
    let description = "Runs random sequences of operators' commands at three sites, and checks what clients see."
    seededCommand "operators" "sequences" description (Operators.Sequences.runMany Operators.Sequences.Commands)

let private witnessesCommand () =
    let description =
        "Runs partitions and forced promotions at three sites with witnesses, and checks that only one site leads."

    seededCommand "witnesses" "sequences" description (Operators.Sequences.runMany Operators.Sequences.Witnesses)

let private releasesCommand () =
    let description = "Runs staged releases at three sites under faults, and checks what the readers of each ring see."
    seededCommand "releases" "runs" description Releases.ReleaseRuns.runMany

let private listCommand () =
    let command = Command("list", "Shows all faults and workloads.")

    command.SetAction(fun (_: ParseResult) ->
        printfn $"{Nemeses.all.Length} faults:"

        for nemesis in Nemeses.all do
            printfn $"  %-24s{nemesis.Name} %s{nemesis.Description}"

        printfn $"{Workloads.all.Length + 1} workloads:"

        for workload in Workloads.all do
            printfn $"  %-24s{workload.Name} %s{workload.Description}"

        printfn "  %-24s %s" "watch" Workloads.watchDescription
        0)

    command

let private reportCommand () =
    let directory =
        Argument<string>("directory", Description = "where run.json is", DefaultValueFactory = (fun _ -> "chaos-report"))

    let command = Command("report", "Makes the page of a run again from its run.json.")
    command.Arguments.Add directory

    command.SetAction(fun (arguments: ParseResult) ->
        let directory = arguments.GetRequiredValue directory
        let path = Path.Combine(directory, "run.json")

        if File.Exists path then
            let record = RunRecord.read path
            Page.write (Path.Combine(directory, "report.html")) record
            Console.WriteLine(verdictLine record directory)
            0
        else
            Console.Error.WriteLine $"there is no {path}; `run` writes one"
            2)

    command

[<EntryPoint>]
let main arguments =
    use _ = PosixSignalRegistration.Create(PosixSignal.SIGINT, stopOnSignal)
    use _ = PosixSignalRegistration.Create(PosixSignal.SIGTERM, stopOnSignal)
    let root = RootCommand "Breaks Regatta's nodes and links in every way, and checks what clients see."
    root.Subcommands.Add(runCommand ())
    root.Subcommands.Add(plantedCommand ())
    root.Subcommands.Add(alertsCommand ())
    root.Subcommands.Add(operatorsCommand ())
    root.Subcommands.Add(witnessesCommand ())
    root.Subcommands.Add(releasesCommand ())
    root.Subcommands.Add(listCommand ())
    root.Subcommands.Add(reportCommand ())
    root.Parse(arguments).Invoke()
