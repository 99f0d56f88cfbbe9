module Regatta.EndToEnd.Tests.SyncFailureTests

open System
open System.Diagnostics
open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private size = { Workers = 24; KeysPerWorker = 8; MaxValueBytes = 1000 }
let private timeout = TimeSpan.FromSeconds 120.0

/// Two readings of the two clocks at one moment: calls are timed by the one, strace by the other.
type private ClockReadings = { Wall: DateTimeOffset; Ticks: int64 }

let private readClocks () = { Wall = TimeProvider.System.GetUtcNow(); Ticks = Stopwatch.GetTimestamp() }
let private toWallTime clocks ticks = clocks.Wall + Stopwatch.GetElapsedTime(clocks.Ticks, ticks)

let private expectExitReason (node: NodeProcess) code =
    if code = 0 then node.Fail "the node ended with exit code 0 although its disk failed"

    if not (node.Output.Contains("Input/output error", StringComparison.OrdinalIgnoreCase)) then
        node.Fail "the node did not say that its disk failed"

/// A call that began when a sync had failed needs a later sync, and all of them fail.
let private expectNoAckAfterFailure (node: NodeProcess) clocks (failures: DateTimeOffset list) operations =
    match failures with
    | [] -> node.Fail "no sync failed, so the test shows nothing"
    | first :: _ ->
        let late =
            operations
            |> List.concat
            |> List.filter (fun operation -> operation.Outcome.IsAcknowledged && toWallTime clocks operation.StartedAt > first)

        if not late.IsEmpty then
            node.Fail $"{late.Length} calls that began after the first failed sync were acknowledged, such as %A{late.Head}"

let private underLoad =
    taskCase
        "EIO from every sync under load: the node stops with the reason, acknowledges nothing afterwards, and has all acknowledged writes at the next start"
        (fun () ->
            task {
                FaultySyncs.Require "failing fsync and fdatasync"
                Ext4Disk.Require "losing what a failed sync left behind"
                use disk = new Ext4Disk(2048)
                use scratch = new TempDirectory()
                use ports = Ports.Take()
                let random = Random Seed.current
                let workload = Workload(Seed.current, size)
                let start = Launch.leader (Path.Combine(disk.Path, "data")) ports []
                let totals = Totals()
                let mutable state = TableState.empty
                let mutable operations = []
                let mutable failures = 0
                let rounds = Scale.pick 1 20

                for fault in 1 .. rounds + 1 do
                    use! node = Rounds.startReady start
                    use client = Rounds.client ports
                    let! round = Rounds.verify $"after fault {fault - 1}" node client workload state operations
                    totals.Add round
                    state <- round.State

                    if fault <= rounds then
                        let running = workload.Start(client, state, random.Next(50, 1000))
                        do! running.Loaded
                        let clocks = readClocks ()
                        use syncs = FaultySyncs.Attach(FailsWithEio, node.Id, scratch.PathOf $"strace-{fault}")
                        let! code = node.WaitForExit timeout
                        expectExitReason node code
                        do! syncs.Ended
                        let! calls = running.Finished
                        operations <- calls
                        expectNoAckAfterFailure node clocks syncs.Faults operations
                        failures <- failures + syncs.Faults.Length
                        // What those syncs did not bring to the disk is lost: an acknowledgement that relied on one of them would show now.
                        disk.CutPower()
                        disk.Restore()

                Report.record $"EIO under load: {rounds} faults ({failures} failed syncs), then power loss, {totals.Summary}"
            })

let private whileStarting =
    taskCase
        "EIO from the n-th sync on during the start: the node stops with the reason, or completes its start before, and can be started again"
        (fun () ->
            task {
                FaultySyncs.Require "failing fsync and fdatasync"
                use scratch = new TempDirectory()
                use ports = Ports.Take()
                let start = Launch.leader (scratch.PathOf "data") ports []
                let depth = Scale.pick 2 12

                for nth in 1..depth do
                    let log = scratch.PathOf $"strace-{nth}"
                    use faulty = NodeProcess.Start { start with Prefix = FaultySyncs.Prefix(log, nth) }
                    use client = Rounds.client ports

                    let stoppedByItself =
                        task {
                            let! code = faulty.WaitForExit timeout
                            expectExitReason faulty code
                        }

                    // Should it get ready before a sync fails, writes drive it on to the n-th.
                    let driven =
                        task {
                            while not faulty.HasExited do
                                try
                                    let! _ = client.Put("driven", string nth)
                                    ()
                                with :? Grpc.Core.RpcException ->
                                    ()
                        }

                    do! stoppedByItself
                    do! driven

                    if not (File.ReadAllText(log).Contains("(INJECTED)", StringComparison.Ordinal)) then
                        faulty.Fail "no sync failed, so the test shows nothing"

                    use! node = Rounds.startReady start
                    use client = Rounds.client ports
                    let! _ = client.Put("after", string nth)
                    let! code = node.Terminate(TimeSpan.FromSeconds 120.0)
                    Expect.equal code 0 "the exit code of a clean stop"

                Report.record
                    $"EIO during the start: from each of the first {depth} syncs of a thread on, stopped with a reason and started again"
            })

let private untilStalled (ports: Ports) (value: int) =
    task {
        use http = new Net.Http.HttpClient()

        do!
            Sites.Commands.eventually
                $"regatta_stalled is {value}"
                (fun (metrics: string) -> metrics.Contains $"regatta_stalled{{cause=\"disk\"}} {value}")
                (fun () -> http.GetStringAsync $"http://127.0.0.1:{ports.Rest}/metrics")
    }

let private diskFaultTest (name: string) (fault: SyncFault) (writes: int) =
    taskCase name (fun () ->
        task {
            FaultySyncs.Require "delaying fsync and fdatasync"
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            use! node = Rounds.startReady (Launch.leader (scratch.PathOf "data") ports [])
            use client = Rounds.client ports
            use syncs = FaultySyncs.Attach(fault, node.Id, scratch.PathOf "strace")
            do! syncs.Attached

            for write in 1..writes do
                let! _ = client.Put("key", string write)
                ()

            do! untilStalled ports 1
            do! syncs.Detach()
            do! untilStalled ports 0
        })

let private stopsInTime =
    taskCase "a node with many tables on a slow disk stops in time, and has their writes at the next start" (fun () ->
        task {
            FaultySyncs.Require "delaying fsync and fdatasync"
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            let start = Launch.leader (scratch.PathOf "data") ports []
            let tables = [ for number in 1..60 -> $"t{number}" ]
            let run (line: string) = Sites.Commands.regatta $"{line} --endpoints 127.0.0.1:{ports.Clients}" |> Sites.Commands.output
            use! node = Rounds.startReady start

            for table in tables do
                let! _ = run $"table create {table}"
                let! _ = run $"kv put key {table} -t {table}"
                ()

            use syncs = FaultySyncs.Attach(DelayedBy 100, node.Id, scratch.PathOf "strace")
            do! syncs.Attached
            let! code = node.Terminate timeout
            Expect.equal code 0 "the exit code"
            use! _restarted = Rounds.startReady start

            for table in tables do
                let! value = run $"kv get key -t {table}"
                Expect.equal value table "the value"
        })

let tests =
    testList
        "a disk that fails"
        [ underLoad
          whileStarting
          stopsInTime
          diskFaultTest "a disk that hangs is reported, although nobody writes" Hangs 0
          diskFaultTest "a disk whose syncs take seconds is reported, until it recovers" (DelayedBy 1600) 2 ]
