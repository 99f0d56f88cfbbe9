module Regatta.EndToEnd.Tests.KillTests

open System
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Tables
open Regatta.Testing.Nodes

let private smallWorkload = { Workers = 24; KeysPerWorker = 8; MaxValueBytes = 400 }

/// Large enough to flush tables and compact the log within a few runs.
let private largeWorkload = { Workers = 8; KeysPerWorker = 6; MaxValueBytes = 60_000 }

/// Kills a node at a random moment of its start, when it replays its log, and says how many of those came before it was ready.
let private killWhileStarting (random: Random) start =
    task {
        use node = NodeProcess.Start start
        do! Task.Delay(TimeSpan.FromMilliseconds(float (random.Next 2500)), TimeProvider.System)
        do! node.Kill()
    }

let private killTest name size kills =
    taskCase name (fun () ->
        task {
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            let random = Random Seed.current
            let workload = Workload(Seed.current, size)
            let traces = scratch.PathOf "traces"
            let start = Launch.leader (scratch.PathOf "data") ports [ "--raft.trace-dir"; traces ]
            let totals = Totals()
            let mutable state = TableState.empty
            let mutable operations = []
            let mutable whileStarting = 0

            for kill in 1 .. kills + 1 do
                use! node = Rounds.startReady start
                use client = Rounds.client ports
                let! round = Rounds.verify $"after kill {kill - 1}" node client workload state operations
                totals.Add round
                state <- round.State
                operations <- []

                if kill > kills then
                    if OperatingSystem.IsLinux() then
                        let! code = node.Terminate(TimeSpan.FromSeconds 120.0)
                        Expect.equal code 0 "the exit code of a clean stop"
                else
                    let running = workload.Start(client, state, random.Next(1, 1500))
                    do! running.Loaded
                    do! node.Kill()
                    let! calls = running.Finished
                    operations <- calls

                    if random.Next 5 = 0 then
                        do! killWhileStarting random start
                        whileStarting <- whileStarting + 1

            Report.record $"kill -9: {kills} under load and {whileStarting} more during the start after it, {totals.Summary}"
            Report.record (Traces.summary (Traces.verify (Traces.read traces)))
        })

let tests =
    testList
        "kill -9"
        [ killTest "under small writes: every acknowledged write exists after a restart" smallWorkload (Scale.pick 2 240)
          killTest "under large writes: every acknowledged write exists after a restart" largeWorkload (Scale.pick 1 80) ]
    |> Tier.medium
