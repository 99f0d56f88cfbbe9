/// The simulator takes over the thread pool, so these tests start it as a process.
module Regatta.Chaos.Tests.SimulatorTests

open System
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private limit = TimeSpan.FromMinutes 9.0

let private start (arguments: string list) =
    let build = Path.GetRelativePath(Path.Combine(Build.repository, "tests/Regatta.Chaos.Tests"), AppContext.BaseDirectory)
    Machine.run limit "dotnet" (Path.Combine(Build.repository, "tests/Regatta.Simulator", build, "Regatta.Simulator.dll") :: arguments)

/// The output of a run without findings.
let private simulate (arguments: string list) =
    let run = start arguments
    let failures = run.Out.Split '\n' |> Array.filter _.Contains("FAILED") |> String.concat "\n"
    Expect.equal run.ExitCode 0 $"replay a seed with `tests/run sim --seed N`:\n{failures}{run.Error}"
    run.Out

let private seeds (first: int) (count: int) more = simulate ([ "--seed"; string first; "--seeds"; string count ] @ more)

let private traces (output: string) = [ for found in Regex.Matches(output, @"seed \d+: .* trace \w+") -> found.Value ]

let private repeats () =
    let count = Scale.pick 3 5
    let all = traces (seeds 1 count [])
    Expect.hasLength all count "runs"
    Expect.equal (traces (seeds count 1 [])) [ List.last all ] "the trace, without the seeds before it"

let private scenarios = Path.Combine(Build.repository, "tests/Regatta.Simulator/Scenarios")
let private plan (name: string) = [ "--plan"; Path.Combine(scenarios, name + ".plan") ]

let private staysLive () =
    let output = seeds 1 3 (plan "liveness/hung-disk")
    Expect.stringContains output "broken node" "the states reached"
    Expect.equal (traces (seeds 3 1 (plan "liveness/hung-disk"))) [ List.last (traces output) ] "the trace in another process"

/// Runs each plan of a folder three times. One run of a folder takes up to two minutes of CPU, so each is a test of its own.
let private passAll (name: string) (folder: string) =
    let path = Path.Combine(scenarios, folder)

    let passWith (seed: string list) () =
        let output = simulate ([ "--plans"; path; "--seeds"; "1" ] @ seed)
        Expect.hasLength (traces output) (Directory.GetFiles path).Length "runs"

    testList
        name
        [ testCase "with seed 1" (passWith [ "--seed"; "1" ])
          testCase "with seed 2" (passWith [ "--seed"; "2" ])
          // Some plans fail only with the seed that found them.
          testCase "with their own seeds" (passWith []) ]

let private repairsTables () =
    let output = simulate ("--logs" :: plan "repairs/both-sources")

    for source in [ "a peer"; "the upstream" ] do
        Expect.isTrue (output.Contains $"REPAIRED from {source}") $"a repair from {source}"

let private cachesCrossBreaks () =
    let output = seeds 1 4 [ "--plans"; Path.Combine(scenarios, "caches") ]

    for obstacle in
        [ "a forced promotion"
          "a restore"
          "an import"
          "a recreation"
          "a site recovery"
          "a start from copied disks"
          "a ring move" ] do
        Expect.stringContains output $"cache crossed {obstacle}" "the states reached"

let private watchersCrossPromotions () =
    let output = seeds 1 2 (plan "histories/lossless-and-lossy-failovers")

    for state in [ "watcher crossed a forced promotion"; "watcher started over" ] do
        Expect.stringContains output state "the states reached"

let private citesKnownLimits () =
    let page = Regex.Replace(File.ReadAllText(Path.Combine(Build.repository, "docs/reference/known-limits.md")), @"\s+", " ")
    let quotes = (simulate [ "--limits" ]).Split('\n', StringSplitOptions.TrimEntries ||| StringSplitOptions.RemoveEmptyEntries)
    Expect.isNonEmpty quotes "the cited limits"
    Expect.sequenceEqual (quotes |> Array.filter (page.Contains >> not)) [] "the quotes that the page lacks"

let private exemptsOnlyWithoutWitnesses () =
    let exempts name = (seeds 1 2 (plan name)).Contains "answers exempt: TwoLeaderSites"
    Expect.equal (exempts "promotions", exempts "witnesses") (true, false) "exemptions without and with witnesses"

let private resumes () =
    use scratch = new TempDirectory()
    let options = [ "--progress"; scratch.PathOf "progress.jsonl" ] @ plan "older-disks"
    seeds 1 2 options |> ignore
    File.AppendAllText(scratch.PathOf "progress.jsonl", "\n{\"Seed\":3,")
    let output = seeds 1 3 options
    Expect.hasLength (traces output) 1 "the runs of the second part"
    Expect.stringContains output "3 advice followed" "the states of both parts"
    Expect.stringContains output "3 passed" "the results of both parts"

/// Each changes a trace into one that its specification forbids: the specification, a pattern, and its replacement.
let private forgeries =
    [ "SiteEpochs", "\"Promote\"", "\"Appoint\""
      // A table enters a forced epoch without a history break.
      "SiteRecovery", @", break \|-> \d+", ""
      // A witness grants a reservation while the leader site has its lease.
      "Witnesses", "(\"Reserve\", kind ... )\"refused\"", "$1\"granted\"" ]

let private followsSpecifications () =
    Tlc.skipIfMissing ()
    use scratch = new TempDirectory()

    let options = [ "--traces"; scratch.Path; "--progress"; scratch.PathOf "progress.jsonl" ] @ plan "witnesses"

    let accepted = seeds 1 2 options

    for specification, pattern: string, replacement: string in forgeries do
        Expect.isMatch accepted $"{specification}: TLC accepts [1-9]" "the summary"

        let file =
            Directory.GetFiles(scratch.PathOf specification)
            |> Array.sort
            |> Array.find (File.ReadAllText >> Regex(pattern).IsMatch)

        File.WriteAllText(file, Regex.Replace(File.ReadAllText file, pattern, replacement))

    // The seeds do not run again, so TLC gets the forged traces.
    let rejected = start ([ "--seed"; "1"; "--seeds"; "2" ] @ options)
    Expect.equal rejected.ExitCode 1 "the exit code with forged traces"

    for specification, _, _ in forgeries do
        Expect.isMatch rejected.Out $"FAILED: {specification}Trace: .*(Deadlock reached|is violated)" "a forged trace"

let private shrinks () =
    use scratch = new TempDirectory()
    let output = simulate ([ "--until"; "restored Directories"; "--output"; scratch.Path ] @ plan "older-disks")
    Expect.isMatch output "shrunk from 4 steps to 2:" "the steps"
    Expect.stringContains (File.ReadAllText(scratch.PathOf "seed-1.html")) "RestoreDisks" "the report"
    let replayed = simulate (List.ofArray (Regex.Match(output, "--plan .* --logs").Value.Split ' '))
    Expect.equal (traces replayed) (traces output).Tail "the printed command repeats the shrunk run"

let tests =
    testList
        "simulator"
        [ testCase "random seeds have no findings, and the same traces in another process" repeats
          Tier.medium (passAll "plans that once broke a recovery have no findings" "recoveries")
          Tier.medium (passAll "plans that once broke a start from old disks have no findings" "old-disks")
          Tier.medium (passAll "plans that lose a promotion or replace a table have no findings" "histories")
          Tier.medium (testCase "caches converge after each kind of break, and know how stale they are in another ring" cachesCrossBreaks)
          Tier.medium (testCase "watchers continue across a forced promotion unless it discards their writes" watchersCrossPromotions)
          testCase "each kind of exemption cites an entry of the known limits" citesKnownLimits
          Tier.medium (testCase "the answers of a replaced leader site are exempt only without witnesses" exemptsOnlyWithoutWitnesses)
          Tier.medium (testCase "a batch that was killed continues with the next seed" resumes)
          Tier.medium (testCase "with permanent faults, a healthy core makes progress and status names the broken nodes" staysLive)
          Tier.medium (passAll "with permanent faults, plans that once stopped a site make progress" "liveness")
          Tier.medium (passAll "with permanent faults, plans that once stopped a distant site make progress" "distant-sites")
          Tier.medium (passAll "with permanent faults, plans that once combined several of them make progress" "mixed-faults")
          Tier.medium (testCase "damaged tables are repaired from a peer and from the upstream" repairsTables)
          Tier.medium (passAll "plans that once broke a repair have no findings" "repairs")
          Tier.medium (testCase "a run is shrunk to a few steps, and shown in a report" shrinks)
          Tier.medium (testCase "TLC accepts the traces of runs, and rejects forged ones" followsSpecifications) ]
