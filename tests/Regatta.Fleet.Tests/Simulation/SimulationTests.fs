module Regatta.Fleet.Tests.Simulation.SimulationTests

open Expecto
open FSharp.Reflection
open Regatta.Testing

let private small = { Regions = 2; Relays = 4; Edges = 8 }
let private run shape bug seed = History(shape, bug, seed).Run()

let private holds shape count () =
    let outcomes = [ for seed in Seed.current .. Seed.current + count - 1 -> seed, run shape NoBug seed ]
    let counts = outcomes |> List.collect (snd >> _.Counts >> Map.toList) |> List.groupBy fst
    let totals = String.concat ", " [ for seen, each in counts -> $"{seen} {List.sumBy snd each}" ]
    printfn $"{count} seeds from {Seed.current}, %.0f{outcomes |> List.sumBy (snd >> _.Duration.TotalSeconds)} s of virtual time: {totals}"

    for fault, each in outcomes |> List.collect (snd >> _.Failovers) |> List.groupBy _.Fault do
        let delays = each |> List.map _.Delay.TotalSeconds |> List.sort
        let direct = each |> List.map _.AtLeaderSite |> List.max
        printfn $"{fault}: median {delays[each.Length / 2]} s, at most {List.last delays} s; up to {direct} sites at the leader site"

    match outcomes |> List.filter (fun (_, outcome) -> not outcome.Violations.IsEmpty) with
    | [] -> Expect.hasLength counts (FSharpType.GetUnionCases typeof<Seen>).Length "every kind of event has occurred"
    | (seed, outcome) :: _ as failed ->
        let wrong = outcome.Trace |> List.findIndex _.Contains("WRONG")

        let kinds =
            failed |> List.collect (fun (seed, one) -> [ for kind in one.Violations.Keys -> kind, seed ]) |> List.distinctBy fst

        let events = String.concat "\n" outcome.Trace[max 0 (wrong - 40) .. wrong]
        failtest $"{failed.Length} of {count} seeds fail: %A{kinds}. With REGATTA_TEST_SEED={seed}:\n{events}"

let private finds (what: string, bug, violation) =
    testCase $"finds {what}" (fun () ->
        let shows index = (run small bug (Seed.current + index)).Violations.ContainsKey violation
        Expect.isTrue (Seq.exists shows (seq { 0..49 })) $"{violation} within 50 seeds from {Seed.current}")

let private bugs =
    [ "a relay that leaves out a revision", LeavesOutARevision, WrongHistory
      "a relay that makes its own watermarks", MakesItsOwnWatermarks, BoundTooLow
      "a common time that covers a stuck table", CoversAStuckTable, BoundTooLow
      "an age that counts from the answer", CountsFromTheAnswer, BoundTooLow
      "a relay that ignores epochs", IgnoresEpochs, LostWriteSpreads
      "a relay that reports its lag as a difference", ReportsItsLag, FalseAlarm
      "a move without a trace", MovesWithoutATrace, Cycle
      "a relay that offers stale tables as fresh", OffersStaleTablesAsFresh, SlowMove
      "a stale site that does not look for a cycle", NeverRepeatsATrace, Cycle
      "a site that never returns to its preferred upstream", NeverReturns, NoConvergence
      "an idle site that takes its rare probes for a stale upstream", TakesIdleForStale, IdleCost ]

let private repeats () = Expect.equal (run small NoBug Seed.current) (run small NoBug Seed.current) $"two runs of seed {Seed.current}"

let tests =
    testList
        "simulation"
        [ testCase "15 sites keep one history and true bounds through faults and promotions" (holds small (Scale.pick 5 300))
          Tier.long (testCase "1,000 sites keep one history and true bounds" (holds { Regions = 10; Relays = 60; Edges = 929 } 1))
          Tier.medium (testList "planted bugs" (List.map finds bugs))
          testCase "is deterministic for a seed" repeats ]
