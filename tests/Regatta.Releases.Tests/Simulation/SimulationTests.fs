module internal Regatta.Releases.Tests.Simulation.SimulationTests

open System.Collections.Generic
open Expecto
open FSharp.Reflection
open Regatta.Replication.Tests
open Regatta.Testing

let private run bug isTraced seed =
    let context = SimulationContext(seed, isTraced)
    let counts = History(context, bug).Run()
    {| Seed = seed; Faults = context.Faults; Trace = context.Trace; Counts = counts |}

let private histories bug count = Seq.init count (fun index -> run bug false (Seed.current + index))

let private holds count () =
    let all = List.ofSeq (histories NoBug count)

    match all |> List.filter (fun history -> not history.Faults.IsEmpty) with
    | [] -> all
    | failed ->
        let trace = (run NoBug true failed.Head.Seed).Trace |> List.takeWhile (fun line -> not (line.Contains "WRONG"))

        [ $"{failed.Length} of {count} histories fail:"
          for history in List.truncate 20 failed do
              $"REGATTA_TEST_SEED={history.Seed}: {history.Faults.Head}"
          "what led to the first one:"
          yield! trace[trace.Length - 200 ..] ]
        |> String.concat "\n"
        |> failtest

let private exercisesEverything () =
    let all = holds (Scale.pick 40 1_000) ()

    let totals =
        [ for case in FSharpType.GetUnionCases(typeof<Seen>, true) do
              let seen = unbox<Seen>(FSharpValue.MakeUnion(case, [||], true))
              case.Name, all |> List.sumBy (fun history -> history.Counts.GetValueOrDefault(seen, 0)) ]

    let report = String.concat ", " [ for name, total in totals -> $"{name} {total}" ]
    printfn "%s" $"{all.Length} histories from seed {Seed.current}: {report}"

    Expect.isNonEmpty totals "kinds of steps and faults"

    for name, total in totals do
        Expect.isGreaterThan total 0 $"occurrences of {name}"

/// The violation must be of the expected kind: a bug that only crashes the simulation does not count.
let private finds (bug: PlantedBug, violation: string) =
    testCase $"finds the planted bug %+A{bug}" (fun () ->
        let found =
            histories bug 300 |> Seq.tryFindIndex (fun history -> history.Faults |> List.exists _.Contains($" {violation}: "))

        let index = Expect.wantSome found $"a violation of '{violation}' in 300 histories from seed {Seed.current}"
        printfn $"%+A{bug}: found in history {index + 1}")

let private planted =
    [ DecidesWithoutComparing, "confined"
      RingDoesNotCompare, "confined"
      AbortsWithoutFence, "contained"
      SendsOlderDecision, "in order"
      PassesBeforeRingHasRelease, "in order"
      LaterStepLosesHotfix, "confined"
      RecoveryIgnoresAborts, "confined"
      RecoveryIgnoresHotfixes, "confined"
      RetractionDoesNotCompact, "contained"
      PullerDoesNotHoldBack, "contained"
      WatchContinuesInOtherRing, "cache" ]

let tests =
    testList
        "simulation"
        [ testCase "a few random histories keep G10" (holds 5 >> ignore)

          testCase "a seed always gives the same history" (fun () ->
              let trace () = (run NoBug true Seed.current).Trace
              Expect.sequenceEqual (trace ()) (trace ()) "the events")

          yield! RareCases.tests
          Tier.medium (testCase "many random histories keep G10, and exercise every step and fault" exercisesEverything)
          yield! List.map (finds >> Tier.medium) planted ]
