module Regatta.EndToEnd.Tests.PowerLossTests

open System
open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private smallWorkload = { Workers = 24; KeysPerWorker = 8; MaxValueBytes = 400 }
let private largeWorkload = { Workers = 8; KeysPerWorker = 6; MaxValueBytes = 60_000 }

let private powerLossTest name size losses =
    taskCase name (fun () ->
        task {
            Ext4Disk.Require "power loss"
            use disk = new Ext4Disk(2048)
            use ports = Ports.Take()
            let random = Random Seed.current
            let workload = Workload(Seed.current, size)
            let start = Launch.leader (Path.Combine(disk.Path, "data")) ports []
            let totals = Totals()
            let mutable state = TableState.empty
            let mutable operations = []

            for loss in 1 .. losses + 1 do
                use! node = Rounds.startReady start
                use client = Rounds.client ports
                let! round = Rounds.verify $"after power loss {loss - 1}" node client workload state operations
                totals.Add round
                state <- round.State

                if loss <= losses then
                    let running = workload.Start(client, state, random.Next(1, 1500))
                    do! running.Loaded
                    disk.CutPower()
                    // The workers end when the node does, or when its calls fail.
                    let! calls = running.Finished
                    operations <- calls
                    let! code = node.WaitForExit(TimeSpan.FromSeconds 120.0)
                    Expect.notEqual code 0 "the exit code of a node whose disk is gone"
                    disk.Restore()

            Report.record $"power loss: {losses} under load (each time the node stopped by itself), {totals.Summary}"
        })

/// Tests the test itself: a missing sync before an acknowledgement would be detected above.
let private showsAMissingSync =
    taskCase "with fake syncs acknowledged writes are lost, and the check detects it" (fun () ->
        task {
            Ext4Disk.Require "power loss"
            FaultySyncs.Require "syncs that only pretend"
            use disk = new Ext4Disk(2048)
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            let workload = Workload(Seed.current, smallWorkload)
            let start = Launch.leader (Path.Combine(disk.Path, "data")) ports []
            use! node = Rounds.startReady start
            use client = Rounds.client ports
            use syncs = FaultySyncs.Attach(FakesSuccess, node.Id, scratch.PathOf "strace")
            do! syncs.Attached
            let running = workload.Start(client, TableState.empty, 500)
            do! running.Loaded
            disk.CutPower()
            do! node.Kill()
            let! operations = running.Finished
            disk.Restore()
            use restarted = NodeProcess.Start start

            let! verdict =
                task {
                    try
                        do! restarted.WaitForReady()
                        let! actual = client.Dump()
                        return History.check TableState.empty operations actual
                    with :? AssertException ->
                        // It does not even start: half of its files are missing.
                        return Error []
                }

            Expect.isError verdict "the check of a history with lost writes"
            Report.record "power loss, the control: with syncs that only pretend the loss of acknowledged writes is seen"
        })

let private afterCopy =
    taskCase "soon after a start from a copied data directory loses nothing" (fun () ->
        task {
            Ext4Disk.Require "power loss"
            use disk = new Ext4Disk(2048)
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            let original, copy = scratch.PathOf "data", Path.Combine(disk.Path, "data")
            use! first = Rounds.startReady (Launch.leader original ports [])
            use writer = Rounds.client ports
            let! _ = writer.Put("before", "1")
            let! _ = first.Terminate(TimeSpan.FromSeconds 120.0)
            Machine.runOrFail "cp" [ "-a"; original; copy ] |> ignore

            use! second = Rounds.startReady (Launch.leader copy ports [])
            use client = Rounds.client ports
            let! _ = client.Put("after", "1")
            let! acknowledged = client.Dump()
            disk.CutPower()
            do! second.Kill()
            disk.Restore()

            use! _third = Rounds.startReady (Launch.leader copy ports [])
            use reader = Rounds.client ports
            let! actual = reader.Dump()
            Expect.equal actual.Keys acknowledged.Keys "the keys"
            // If the node has not yet recorded that its history break is done, it makes another.
            Expect.isGreaterThanOrEqual actual.Revision acknowledged.Revision "the revision"
        })

let tests =
    testList
        "power loss"
        [ powerLossTest "under small writes: every acknowledged write exists, and data and revision match" smallWorkload (Scale.pick 1 25)
          powerLossTest "under large writes: every acknowledged write exists, and data and revision match" largeWorkload (Scale.pick 1 10)
          afterCopy
          showsAMissingSync ]
