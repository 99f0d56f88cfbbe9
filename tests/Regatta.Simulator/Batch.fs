/// Runs many seeds, in one part or in several.
module Regatta.Simulator.Batch

open System
open System.Collections.Generic
open System.IO
open System.Text.Json

/// What remains of a run: one line of a progress file.
type Summary =
    {
        Seed: int
        Findings: Finding list
        Seconds: float
        Answers: int
        /// By known limit.
        Exempt: Map<string, int>
        Reached: string list
    }

/// States that make the checks mean something. A batch of at least `minSeedsForCoverage` fails if it never reaches one of them.
let private safetyStates =
    [ "planned epoch"
      "forced epoch"
      "rival epochs"
      "promotion with witnesses"
      "write at a replaced leader site"
      "write given up"
      "advice followed"
      "lost promotion"
      "session from an unknown history"
      "session ahead of its node"
      "session restarted"
      "watcher started over"
      "watcher crossed a forced promotion"
      "InterruptedRestoreResolver.LogFellBack"
      "InterruptedRestoreResolver.LogCancelled"
      string SiteRecovered
      for kind in [ Directories; Images ] do
          $"restored {kind}"
      "newer data kept"
      for moment in [ InventoryAnswered; VoteRefused; LeaseReserved; EpochPromised; EpochBegun; TableMarked; SnapshotOpened ] do
          $"fault at {moment}"
      for obstacle in
          [ "a compaction"
            "a forced promotion"
            "a restore"
            "an import"
            "a recreation"
            "a site recovery"
            "a start from copied disks"
            "a ring move"
            "a release abort" ] do
          $"cache crossed {obstacle}"
      "cache continued across a forced promotion"
      "cache showed an own write"
      "repaired from a peer"
      "repaired from the upstream"
      "snapshot"
      "joined"
      "join refused"
      "rehearsed"
      "ExcludedTableEraser.LogErased"
      "TableReconciler.LogQuarantined"
      "TablesStartup.LogNoMajority"
      "UpstreamSelector.LogCycle"
      "UpstreamSelector.LogMoved" ]

let private livenessStates =
    [ "broken node"; "site outside the core"; "site is cut off"; "path through a relay"; "planned epoch"; "snapshot" ]

let private minSeedsForCoverage = 1000

let private checkedShare (runs: Summary list) =
    let answers, exempt = List.sumBy _.Answers runs, runs |> Seq.collect _.Exempt.Values |> Seq.sum
    $"%.1f{100.0 * float (answers - exempt) / float (max answers 1)} %% of {answers} answers checked"

/// Prints the result of a run.
let summarize ({ Journal = journal } as run: Run.Result) =
    let summary =
        { Seed = run.Plan.Seed
          Findings = journal.Findings
          Seconds = round journal.Seconds
          Answers = journal.Exemptions.AnswerCount
          Exempt = journal.Exemptions.ExemptCounts
          Reached = List.ofSeq journal.Reached }

    printfn $"seed {summary.Seed}: {summary.Seconds} s, {checkedShare [ summary ]}, trace %016x{run.Fingerprint}"
    summary.Findings |> List.iter (fun finding -> printfn $"seed {summary.Seed}: FAILED: {finding.Check}: {finding.Text}")
    summary

/// The latest result of each seed. With a path, they outlast the process.
type Progress(path: string option) =
    let results = Dictionary<int, Summary>()

    do
        for file in Option.toList path do
            Directory.CreateDirectory(nonNull (Path.GetDirectoryName(Path.GetFullPath file))) |> ignore

            // A process that is killed may leave half a line.
            for line in (if File.Exists file then File.ReadLines file else []) |> Seq.filter _.EndsWith("]}") do
                let summary = nonNull (JsonSerializer.Deserialize<Summary> line)
                results[summary.Seed] <- summary

    member _.Find(seed: int) = results.TryFind seed

    member _.Add(summary: Summary) =
        results[summary.Seed] <- summary
        path |> Option.iter (fun file -> File.AppendAllText(file, "\n" + JsonSerializer.Serialize summary))

/// Prints the totals of all parts. Returns whether nothing was found.
let report (plans: Plan list) (progress: Progress) =
    let runs = plans |> List.choose (fun plan -> progress.Find plan.Seed)
    let failed = runs |> List.filter (fun run -> not run.Findings.IsEmpty)
    let counts = runs |> List.collect _.Reached |> List.countBy id |> Map
    let expected = if plans |> List.forall _.Has(Feature.Liveness) then livenessStates else safetyStates
    let unreached = expected |> List.filter (fun state -> runs.Length >= minSeedsForCoverage && not (counts.ContainsKey state))
    counts |> Map.iter (fun state count -> printfn $"%6d{count} {state}")
    unreached |> List.iter (printfn "FAILED: no seed has reached: %s")

    for limit, exempt in runs |> Seq.collect _.Exempt |> Seq.groupBy _.Key do
        printfn $"{exempt |> Seq.sumBy _.Value} answers exempt: {limit}"

    printfn $"{List.sumBy _.Seconds runs} virtual seconds, {checkedShare runs}"
    printfn $"this part took %.0f{Environment.CpuUsage.TotalTime.TotalSeconds} s of CPU"
    if not failed.IsEmpty then printfn $"""failed seeds: {String.Join(' ', failed |> Seq.map _.Seed)}"""
    if runs.Length < plans.Length then printfn $"{plans.Length - runs.Length} seeds have not run"
    printfn $"{runs.Length - failed.Length} passed, {failed.Length} failed"
    failed.IsEmpty && unreached.IsEmpty
