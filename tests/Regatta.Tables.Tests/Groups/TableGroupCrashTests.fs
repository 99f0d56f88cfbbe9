module Regatta.Tables.Tests.TableGroupCrashTests

open System
open System.Collections.Generic
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog.Engines
open Regatta.Tables.Groups
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.GroupRuns

/// Random writes, flushes and compactions; then a crash at a random time, which keeps the synced log and the flushed table.
let private crashing =
    let write
        (random: Random)
        (group: TableGroup)
        (running: int)
        (writer: int)
        (acknowledged: List<struct (string * string * int64)>)
        (stop: unit -> bool)
        =
        Task.Run<unit>(fun () ->
            task {
                let mutable sequence = 0

                while not (stop ()) do
                    sequence <- sequence + 1
                    let key = $"{running}/{writer}/{sequence}"
                    let value = String('v', lock random (fun () -> random.Next 2000)) + key
                    let! outcome = propose group key value

                    match outcome.Result with
                    | null -> ()
                    | result -> lock acknowledged (fun () -> acknowledged.Add(struct (key, value, result.Revision)))
            })

    taskCase "no crash loses an acknowledged write, whatever was flushed and compacted before"
    <| fun () ->
        task {
            let random = Random Seed.current

            for run in 1 .. Scale.pick 8 300 do
                use directory = new TempDirectory()
                let disk = Disk()
                let acknowledged = List<struct (string * string * int64)>()

                for pass in 1..5 do
                    let name = $"seed {Seed.current}, run {run}, life {pass}"

                    let options =
                        GroupOptions(FlushThresholdBytes = 20_000L, RetainedLogBytes = (if random.Next 2 = 0 then 0L else 100_000L))

                    use running = new GroupRun(directory.Path, disk, options, TimeProvider.System, WriteGate())
                    let! group = running.Start()

                    for struct (key, value, revision) in acknowledged do
                        Expect.equal (get group key) (Some(value, revision)) $"{name}: {key} was acknowledged"

                    let mutable stop = false
                    let writers = [| for writer in 1..3 -> write random group pass writer acknowledged (fun () -> Volatile.Read &stop) |]
                    let choose limit = lock random (fun () -> random.Next limit)
                    let target = lock acknowledged (fun () -> acknowledged.Count) + choose 60

                    while lock acknowledged (fun () -> acknowledged.Count) < target do
                        do! await (group.MaintainAsync())

                    // The crash: a group commit in progress is not synced, and later ones are not written.
                    running.Gate.Close()

                    if choose 2 = 0 then do! await running.Gate.Reached

                    let image = disk.State
                    running.Gate.Fail(IOException "crash")
                    let! _ = awaitResult running.FailStop.Failure
                    Volatile.Write(&stop, true)
                    let! _ = awaitResult (Task.WhenAll writers)
                    disk.State <- image
        }

let tests = testList "TableGroup" [ crashing ]
