/// Random inputs. `Simulation(seed, settings, printfn "%s").Run()` tells what happens with a seed.
module Regatta.Raft.Tests.SimulationTests

open Expecto
open Regatta.Testing
open Regatta.Raft.Tests.Simulation

let private withSeeds first last isFifo losesDisks firstMembersDiffer =
    testCase $"seeds {first} to {last}" (fun () ->
        for seed in first..last do
            let settings =
                { IsFifo = isFifo
                  LosesDisks = losesDisks
                  FirstMembersDiffer = firstMembersDiffer
                  Steps = 30 + 37 * seed % 1000 }

            try
                Simulation(seed, settings, ignore).Run()
            with error ->
                failtest $"seed {seed}: {error}")

let private test name isFifo losesDisks firstMembersDiffer =
    let last = if Scale.current = Brief then 8 else 80

    testList
        name
        [ withSeeds 1 last isFifo losesDisks firstMembersDiffer
          Tier.medium (withSeeds 81 1000 isFifo losesDisks firstMembersDiffer) ]

let tests =
    testList
        "random inputs"
        [ test "connections and nodes fail" true false false
          test "messages are reordered and repeated" false false false
          test "disks are lost" true true false
          test "nodes begin with members that differ by one" true false true ]
