module Regatta.Replication.Tests.SimulationTests

open System
open System.Diagnostics
open System.Threading
open Expecto
open Regatta.Replication.Pull
open Regatta.Testing
open Regatta.Replication.Tests.Simulation

/// So many runs, from this run's seed on; each on one thread, as many at a time as there are processors. In the order of the seeds.
let private runs count bug =
    let outcomes = Array.zeroCreate<Outcome> count
    let mutable next = -1

    let work () =
        let mutable mine = Interlocked.Increment &next

        while mine < count do
            outcomes[mine] <- run bug false (Seed.current + mine)
            mine <- Interlocked.Increment &next

    let threads = [ for _ in 1 .. Environment.ProcessorCount -> Thread(work) ]

    for thread in threads do
        thread.Start()

    for thread in threads do
        thread.Join()

    List.ofArray outcomes

/// A run that failed, once more, and with what happened before it did.
let private describe seed =
    let outcome = run NoBug true seed
    let wrong = outcome.Trace |> List.tryFindIndex _.Contains("WRONG") |> Option.defaultValue outcome.Trace.Length

    String.concat
        Environment.NewLine
        [ $"seed {seed} fails (repeat: REGATTA_TEST_SEED={seed} REGATTA_TEST_FILTER=\"simulation / random faults\")"
          yield! List.truncate 5 outcome.Faults
          "what happened before:"
          yield! outcome.Trace |> List.truncate (wrong + 1) |> List.skip (max 0 (wrong - 100)) ]

let private storms () =
    let count = Scale.pick 50 10_000
    let watch = Stopwatch.StartNew()
    let outcomes = runs count NoBug
    let total field = List.sumBy field outcomes
    let states = outcomes |> List.map _.States |> Set.unionMany

    printfn
        $"{count} seeds in {watch.Elapsed.TotalSeconds:F1} s: {total _.Revisions} revisions, {total _.InStorm} of them taken in the storm, {total _.Entries} entries, {total _.Installed} changes to whole states and {total _.Stalled} nodes that lacked one, {List.sumBy _.Remade outcomes} tables made anew, {List.sumBy _.Reads outcomes} reads of hopping sessions, {List.sumBy _.Events outcomes} events of hopping watches"

    match outcomes |> List.tryFindIndex (fun outcome -> not outcome.Faults.IsEmpty) with
    | Some index ->
        let failed = outcomes |> List.filter (fun outcome -> not outcome.Faults.IsEmpty)
        failtest $"{failed.Length} of {count} seeds fail. {describe (Seed.current + index)}"
    | None -> ()

    Expect.equal states (Set.ofArray (Enum.GetValues<PullState>())) "all that a puller can say was said by one"
    // A storm in which nothing gets through shows nothing.
    Expect.isGreaterThan (total _.Installed) (int64 count) "changes to whole states"
    Expect.isGreaterThan (total _.Stalled) (int64 count / 10L) "nodes that lacked one"
    Expect.isGreaterThan (List.sumBy _.Reads outcomes) (10 * count) "reads of hopping sessions"
    Expect.isGreaterThan (List.sumBy _.Events outcomes) (10 * count) "events of hopping watches"
    Expect.isGreaterThan (total _.InStorm * 2L) (total _.Revisions) "revisions taken in the storm"

let private finds bug () =
    let found = seq { 0..98 } |> Seq.tryFindIndex (fun index -> not (run bug false (Seed.current + index)).Faults.IsEmpty)
    let index = Expect.wantSome found $"%A{bug} shows in less than a hundred seeds from {Seed.current} on"
    printfn $"%A{bug}: found by seed {index + 1}"

let private repeats () =
    for seed in Seed.current .. Seed.current + Scale.pick 2 200 do
        let first = run NoBug true seed
        let second = run NoBug true seed
        Expect.isNonEmpty first.Trace "there is a trace"
        Expect.sequenceEqual second.Trace first.Trace $"what happens with seed {seed}"

let tests =
    testList
        "simulation"
        [ testCase "random faults: no node ever has another history than its leader site's, and all nodes catch up in the end" storms
          testCase "finds a state machine that applies old batches" (finds TakesWhatIsBehind)
          testCase "finds a state machine that installs old snapshots" (finds InstallsWhatIsBehind)
          testCase "finds a state machine that installs another incarnation" (finds InstallsAnotherIncarnation)
          testCase "finds a state machine that continues without an installed snapshot" (finds SkipsWhatIsNotHere)
          testCase "finds a staleness bound that starts at the answer instead of the request" (finds CountsFromTheAnswer)
          testCase "finds ignored sessions" (finds ForgetsTheSession)
          testCase "finds watches that continue in another store" (finds WatchesOn)
          testCase "is deterministic for a seed" repeats ]
