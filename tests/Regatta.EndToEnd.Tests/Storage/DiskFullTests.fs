module Regatta.EndToEnd.Tests.DiskFullTests

open System
open System.Diagnostics
open System.IO
open Expecto
open Grpc.Core
open Regatta.Testing
open Regatta.Testing.Nodes

let private size = { Workers = 16; KeysPerWorker = 8; MaxValueBytes = 4000 }
let private megabyte = 1024L * 1024L
let private timeout = TimeSpan.FromSeconds 120.0

/// One put, and whether it was refused for want of room; any other failure is one of the test.
let private tryPut (node: NodeProcess) (client: Client) value =
    task {
        try
            let! revision = client.Put("probe", value)
            return Result<int64, string>.Ok revision
        with :? RpcException as error ->
            return
                if error.StatusCode = StatusCode.ResourceExhausted then
                    Error error.Status.Detail
                else
                    node.Fail $"a put: {error.Status}"
    }

/// Writes until the outcome is the wanted one.
let private writeUntil (node: NodeProcess) (client: Client) description expected =
    task {
        let stopwatch = Stopwatch.StartNew()
        let mutable last = None
        let mutable written = 0

        while last |> Option.forall (fun outcome -> not (expected outcome)) do
            if stopwatch.Elapsed > timeout then node.Fail $"%s{description}: not after {timeout}; the last write gave %A{last}"

            let! outcome = tryPut node client (string written)
            written <- written + 1
            last <- Some outcome

        return last.Value
    }

let private lowWater =
    taskCase
        "below the low-water mark writes get RESOURCE_EXHAUSTED and reads are served; writes resume automatically when there is space"
        (fun () ->
            task {
                Machine.needsRoot "a small file system"
                use disk = new SmallDisk(512)
                use ports = Ports.Take()
                let mark = 128L * megabyte
                let start = Launch.leader (Path.Combine(disk.Path, "data")) ports [ "--disk.low-water-bytes"; string mark ]
                use! node = Rounds.startReady start
                use client = Rounds.client ports
                let rounds = Scale.pick 1 5

                for round in 1..rounds do
                    let! keptRevision = client.Put("kept", string round)
                    disk.FillLeaving(mark - 8L * megabyte)
                    let! refusal = writeUntil node client "refusing writes below the mark" Result.isError
                    Expect.stringContains $"%A{refusal}" "disk" "the refusal says what is short"
                    let! readAt, stored = client.Get("kept", true)
                    Expect.isGreaterThanOrEqual readAt keptRevision "reads go on, at the current revision"
                    Expect.equal (Option.map _.Value stored) (Some(string round)) "reads go on"
                    disk.Release()
                    let! resumed = writeUntil node client "taking writes again" Result.isOk
                    Expect.isOk resumed "a write with room again"

                let! code = node.Terminate(TimeSpan.FromSeconds 120.0)
                Expect.equal code 0 "the exit code of a clean stop"

                Report.record
                    $"low-water mark: crossed and left {rounds} times in one process, writes refused and resumed, reads uninterrupted"
            })

/// 48 KiB that no compression makes smaller.
let private incompressible (random: Random) =
    let bytes = Array.zeroCreate<byte> 36864
    random.NextBytes bytes
    Convert.ToBase64String bytes

/// Puts new keys until one is refused; how many there were.
let private fill (node: NodeProcess) (client: Client) (random: Random) =
    task {
        let mutable refused = false
        let mutable written = 0

        while not refused do
            if written > 20_000 then node.Fail $"{written} values were written and none was refused"

            let before = written

            try
                let! _ = client.PutAll [ for number in 1..20 -> $"{before + number}", incompressible random ]
                written <- written + 20
            with :? RpcException as error when error.StatusCode = StatusCode.ResourceExhausted ->
                refused <- true

        return written
    }

let private emptied =
    taskCase "a disk filled by a table has free space after its keys are deleted, without a restart" (fun () ->
        task {
            Machine.needsRoot "a small file system"
            // A compaction needs space for a copy of what it rewrites, so the mark is above the table's size.
            use disk = new SmallDisk(1024)
            use ports = Ports.Take()
            let mark = 448L * megabyte
            let start = Launch.leader (Path.Combine(disk.Path, "data")) ports [ "--disk.low-water-bytes"; string mark ]
            use! node = Rounds.startReady start
            use client = Rounds.client ports
            let random = Random Seed.current

            for round in 1 .. Scale.pick 1 5 do
                let! written = fill node client random
                let low = disk.FreeBytes
                let! _ = client.DeleteAll()
                let stopwatch = Stopwatch.StartNew()
                let! resumed = writeUntil node client "taking writes after the deletion" Result.isOk
                Expect.isOk resumed "a write after the deletion"

                Report.record
                    $"round {round}: {written} values of 48 KiB filled the disk up to {low / megabyte} MiB free; {stopwatch.Elapsed.TotalSeconds:f1} s after their deletion {disk.FreeBytes / megabyte} MiB were free"
        })

let private full =
    taskCase "ENOSPC on the log stops the node with a reason; it starts when there is space and has every acknowledged write" (fun () ->
        task {
            Machine.needsRoot "a small file system"
            // Space for the data of all runs: a node that always crashes does not compact its log.
            use disk = new SmallDisk(Scale.pick 256 1024)
            use ports = Ports.Take()
            let random = Random Seed.current
            let workload = Workload(Seed.current, size)
            let start = Launch.leader (Path.Combine(disk.Path, "data")) ports [ "--disk.low-water-bytes"; "0" ]
            let totals = Totals()
            let mutable state = TableState.empty
            let mutable operations = []
            let rounds = Scale.pick 1 10

            for fault in 1 .. rounds + 1 do
                use! node = Rounds.startReady start
                use client = Rounds.client ports
                let! round = Rounds.verify $"after the disk was full, {fault - 1}" node client workload state operations
                totals.Add round
                state <- round.State

                if fault <= rounds then
                    let running = workload.Start(client, state, random.Next(50, 500))

                    try
                        do! running.Loaded
                    with e ->
                        node.Fail $"before the disk was filled ({disk.FreeBytes} bytes are free): {e.Message}"

                    disk.FillLeaving 0L
                    let! code = node.WaitForExit timeout
                    Expect.notEqual code 0 $"the exit code of a node whose log has no room; it printed:\n{node.Output}"
                    Expect.stringContains (node.Output.ToLowerInvariant()) "no space left" "the node says why it stopped"
                    let! calls = running.Finished
                    operations <- calls
                    disk.Release()

            Report.record $"ENOSPC on the log: {rounds} times under load, stopped with a reason, {totals.Summary}"
        })

let tests = testList "a disk that fills up" [ lowWater; emptied; full ]
