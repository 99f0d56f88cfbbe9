/// The simulator takes over the thread pool, so these tests start it as a process.
module Regatta.Chaos.Tests.SimulatorTests

open System
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private limit = TimeSpan.FromMinutes 9.0

/// The output of a run without findings.
let private simulate (arguments: string list) =
    let build = Path.GetRelativePath(Path.Combine(Build.repository, "tests/Regatta.Chaos.Tests"), AppContext.BaseDirectory)

    let run =
        Machine.run limit "dotnet" (Path.Combine(Build.repository, "tests/Regatta.Simulator", build, "Regatta.Simulator.dll") :: arguments)

    let failures = run.Out.Split '\n' |> Array.filter _.Contains("FAILED") |> String.concat "\n"
    Expect.equal run.ExitCode 0 $"replay a seed with `tests/run sim --seed N`:\n{failures}{run.Error}"
    run.Out

let private seeds (first: int) (count: int) more = simulate ([ "--seed"; string first; "--seeds"; string count ] @ more)

let private traces (output: string) = [ for found in Regex.Matches(output, @"seed \d+: .* trace \w+") -> found.Value ]

let private repeats () =
    let all = traces (seeds 1 5 [])
    Expect.hasLength all 5 "runs"
    Expect.equal (traces (seeds 4 2 [])) all[3..] "the traces, without the seeds before them"

let private staysLive () =
    let output = seeds 4 4 [ "--liveness" ]
    Expect.stringContains output "broken node" "the states reached"
    Expect.equal (traces (seeds 7 1 [ "--liveness" ])) [ List.last (traces output) ] "the trace in another process"

/// 56: the disk of a relay's node hangs. 106: the node that pulls a table is stale.
/// 116: a distant site returns to its relay. 122: a table's Raft leader is cut off from that of the catalogue.
let private staysLiveInRareCases () =
    for seed in [ 29; 51; 56; 106; 116; 122; 225; 271; 311; 436; 751; 838; 952; 1082; 1086; 1176; 1864 ] do
        seeds seed 2 [ "--liveness"; "--plan"; string seed ] |> ignore

let private repairsTables () =
    let output = seeds 1_000_003 1 [ "--logs" ]

    for source in [ "a peer"; "the upstream" ] do
        Expect.isTrue (output.Contains $"REPAIRED from {source}") $"a repair from {source}; if this seed has none, choose another"

/// 1000020: a former leader site cannot open a table, and its log has writes that were given up.
/// 1000084: a node that cannot open its catalogue misses a promotion.
let private repairsInRareCases () =
    for seed in [ 1_000_020; 1_000_084 ] do
        seeds seed 1 [ "--logs" ] |> ignore

let private followsSpecification () =
    Tlc.skipIfMissing ()
    use scratch = new Scratch()
    let observed = scratch.Sub "Runs.tla"
    seeds 9 20 [ "--epochs"; observed ] |> ignore

    let check () =
        Tlc.run scratch.Path [ "SiteEpochs.tla"; "SiteEpochsTrace.tla"; "SiteEpochsTrace.cfg" ] "SiteEpochsTrace.cfg" "Runs.tla"

    Expect.stringContains (check ()) "No error has been found" "the trace"
    File.WriteAllText(observed, File.ReadAllText(observed).Replace("\"Promote\"", "\"Appoint\""))
    Expect.stringContains (check ()) "Deadlock reached" "a trace in which a follower site appoints itself"

let private shrinks () =
    use scratch = new Scratch()
    let output = simulate [ "--seed"; "41"; "--until"; "rolled back"; "--output"; scratch.Path ]
    Expect.isMatch output @"shrunk from \d+ steps to [1-3]:" "the steps; if this seed does not roll back any more, choose another"
    Expect.stringContains (File.ReadAllText(scratch.Sub "seed-41.html")) "RollBack" "the report"
    let replayed = simulate (List.ofArray (Regex.Match(output, "--seed .* --logs").Value.Split ' '))
    Expect.equal (traces replayed) (traces output).Tail "the printed command repeats the shrunk run"

let tests =
    testList
        "simulator"
        [ testCase "random seeds have no findings, and the same traces in another process" repeats
          Tier.medium (testCase "with permanent faults, a healthy core makes progress and status names the broken nodes" staysLive)
          Tier.medium (testCase "with permanent faults, plans that once stopped a site make progress" staysLiveInRareCases)
          Tier.medium (testCase "damaged tables are repaired from a peer and from the upstream" repairsTables)
          Tier.medium (testCase "plans that once broke a repair have no findings" repairsInRareCases)
          Tier.medium (testCase "a run is shrunk to a few steps, and shown in a report" shrinks)
          Tier.medium (testCase "the changes of roles are a behaviour of tla/SiteEpochs" followsSpecification) ]
