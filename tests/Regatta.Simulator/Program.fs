module Regatta.Simulator.Program

open System
open System.CommandLine
open System.IO
open System.Text.RegularExpressions
open Microsoft.FSharp.Reflection
open Regatta.Testing

let private root =
    RootCommand "Runs sites of real nodes on one thread, in virtual time. See docs/contributing/simulator.md."

let private option name (description: string) (defaultValue: 'a) =
    let option = new CommandLine.Option<'a>(name, Description = description, DefaultValueFactory = fun _ -> defaultValue)
    root.Options.Add option
    fun (parsed: ParseResult) -> parsed.GetRequiredValue option

let private seed = option "--seed" "The seed, or the first one. 0: that of the plan, or else 1." 0
let private seeds = option "--seeds" "How many seeds to run. A single one is shrunk if it has a finding." 1

let private fixedPlan =
    option "--plan" "A file with a plan, or the seed of one. The seeds then decide only the order of work." ""

let private planFolder = option "--plans" "A folder of plans. Runs each with --seeds, and shrinks none." ""

let private having =
    option "--having" "With --seeds: only the plans with one of these words, such as Witnesses,RestoreDisks." ""

let private liveness = option "--liveness" "Heal only a core of nodes, keep all other faults, and check G12 and G13." false
let private logs = option "--logs" "Print the plan, the commands, the nodes' logs and the exemptions." false
let private trace = option "--trace" "Also print every call and every applied entry." false

let private output =
    option "--output" "The directory for reports, and with --progress for the logs of failed seeds." "chaos-report/sim"

let private until =
    option "--until" "A check or a state. Stop at the first seed that fails or reaches it, or shrink one seed to that." ""

let private progressFile =
    option "--progress" "With --seeds: a file for the results. Seeds that are in it do not run again." ""

let private failedOnly = option "--failed" "With --progress: run only the seeds that have failed." false

let private traces =
    option "--traces" "A folder for the runs' traces, which TLC then checks against the specifications of tla/." ""

let private tree = option "--tree" "Instead of seeds, measure a tree of so many sites." 0
let private limits = option "--limits" "Instead of seeds, print the words of known-limits.md that exemptions cite." false

let private verbosity parsed =
    if trace parsed then Run.Trace
    elif logs parsed then Run.Logs
    else Run.Quiet

let private plans parsed (source: string) =
    let draw seed = if liveness parsed then Swarm(seed).LivenessPlan() else Swarm(seed).SafetyPlan()

    let shared =
        match source with
        | "" -> None
        | number when Seq.forall Char.IsDigit number -> Some(draw (int number))
        | path -> Some(PlanFile.read path)

    let first = if seed parsed <> 0 then seed parsed else shared |> Option.fold (fun _ plan -> plan.Seed) 1
    let wanted = Regex $@"\b({(having parsed).Replace(',', '|')})\b"

    [ for seed in first .. first + seeds parsed - 1 -> { Option.defaultWith (fun () -> draw seed) shared with Seed = seed } ]
    |> List.filter (fun plan -> having parsed = "" || PlanFile.lines plan |> List.exists wanted.IsMatch)

/// Unless its logs are wanted, a run that shows `--until`, or has a finding, is shrunk and shown in a report.
let private runOne parsed (plan: Plan) =
    let run = Run.play (verbosity parsed) plan
    let findings = (Batch.summarize run).Findings

    match until parsed :: List.map _.Check findings |> List.tryFind (fun name -> Run.shows name run) with
    | Some name when verbosity parsed = Run.Quiet ->
        let shrunk, stem = Run.shrink name run, Path.Combine(Directory.CreateDirectory(output parsed).FullName, $"seed-{plan.Seed}")
        let command = $"tests/run sim --plan {stem}.plan"
        printfn $"shrunk from {plan.Steps.Length} steps to {shrunk.Plan.Steps.Length}:"
        PlanFile.lines shrunk.Plan |> List.iter (printfn "  %s")
        Batch.summarize shrunk |> ignore
        File.WriteAllLines($"{stem}.plan", PlanFile.lines shrunk.Plan)
        Report.write $"{stem}.html" command shrunk
        printfn $"report: {stem}.html\nlogs:   {command} --logs"
    | _ -> ()

    findings.IsEmpty

/// Repeats a run, to write its logs to a file. Another trace is a further finding.
let private saveLogs parsed ({ Plan = plan } as run: Run.Result) =
    let console = Console.Out
    use file = File.CreateText(Path.Combine(Directory.CreateDirectory(output parsed).FullName, $"seed-{plan.Seed}.log"))
    Console.SetOut file
    let replay = Run.play Run.Logs plan
    Console.SetOut console
    if replay.Fingerprint <> run.Fingerprint then run.Journal.Fail("the run", "its replay has another trace")

let private runMany parsed (plans: Plan list) =
    let progress = Batch.Progress(Some(progressFile parsed) |> Option.filter ((<>) ""))
    let hasTraces = traces parsed <> ""

    let isDue (plan: Plan) =
        match progress.Find plan.Seed with
        | Some earlier -> failedOnly parsed && not earlier.Findings.IsEmpty
        | None -> not (failedOnly parsed)

    let play plan =
        let run = Run.record (if hasTraces then TraceCheck.specifications else []) (verbosity parsed) plan
        if hasTraces then TraceCheck.save (traces parsed) plan.Seed run.Journal
        if progressFile parsed <> "" && not run.Journal.Findings.IsEmpty then saveLogs parsed run
        progress.Add(Batch.summarize run)
        run

    plans |> Seq.filter isDue |> Seq.map play |> Seq.tryFind (Run.shows (until parsed)) |> ignore
    let hasPassed = Batch.report plans progress
    let played = plans |> List.map _.Seed |> List.filter (progress.Find >> Option.isSome)
    let areAccepted = not hasTraces || TraceCheck.check (traces parsed) played
    hasPassed && areAccepted

/// One process runs all plans, because its start costs more than several seeds.
let private runFolder parsed =
    let fails (file: string) =
        printfn $"plan {file}"
        not (runMany parsed (plans parsed file))

    // These files have the results of one plan.
    if progressFile parsed <> "" || traces parsed <> "" then
        eprintfn "--progress and --traces do not work with --plans; use --plan"
        false
    else
        let files = Directory.GetFiles(planFolder parsed) |> Array.sort
        let failed = Array.filter fails files
        failed |> Array.iter (printfn "FAILED: plan %s")
        files.Length > 0 && failed.Length = 0

let private execute parsed =
    if limits parsed then
        for case in FSharpType.GetUnionCases typeof<KnownLimit> do
            printfn $"{(unbox<KnownLimit>(FSharpValue.MakeUnion(case, [||]))).Quote}"

        true
    elif tree parsed > 0 then
        Scale.run (tree parsed)
        true
    elif traces parsed <> "" && Tlc.whyMissing().IsSome then
        eprintfn $"{Tlc.whyMissing().Value}"
        false
    elif planFolder parsed <> "" then
        runFolder parsed
    elif seeds parsed > 1 || traces parsed <> "" then
        runMany parsed (plans parsed (fixedPlan parsed))
    else
        List.forall (runOne parsed) (plans parsed (fixedPlan parsed))

[<EntryPoint>]
let main arguments =
    root.SetAction(fun (parsed: ParseResult) -> if execute parsed then 0 else 1)
    root.Parse(arguments).Invoke()
