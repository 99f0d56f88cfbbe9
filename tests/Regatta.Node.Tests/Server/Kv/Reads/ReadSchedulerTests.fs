/// Tests that long reads alternate in time slices, and short ones do not wait.
module Regatta.Node.Tests.ReadSchedulerTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Server.Kv.Reads
open Regatta.Core.Queries
open Regatta.Node

/// A read of several time slices with a given action in each.
let private readAs isLarge (scheduler: ReadScheduler) count (onSlice: int -> unit) token =
    let mutable turn = 0

    let advance (_: int64) =
        turn <- turn + 1
        onSlice turn
        turn = count

    scheduler.RunAsync(advance, isLarge, token).AsTask()

let private read scheduler = readAs false scheduler

let private signal () = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously

/// A long read that has the only turn until it is let go.
let private startBlockingRead (scheduler: ReadScheduler) =
    let started = signal ()
    let release = new ManualResetEventSlim()

    let onSlice turn =
        if turn = 2 then
            started.SetResult()
            release.Wait()

    let running = read scheduler 3 onSlice CancellationToken.None
    started.Task, release, running

let tests =
    testList
        "time slices of long reads"
        [ Nodes.test "a short read completes while a long one has the only slot" (fun () ->
              task {
                  let scheduler = ReadScheduler 1
                  let started, release, running = startBlockingRead scheduler
                  do! started
                  do! read scheduler 1 ignore CancellationToken.None
                  Expect.isFalse running.IsCompleted "the long one is still at it"
                  release.Set()
                  do! running
              })

          Nodes.test "endless counts do not hold up another long read, and end when they are cancelled" (fun () ->
              task {
                  let scheduler = ReadScheduler 1
                  use stop = new CancellationTokenSource()

                  let start isCount =
                      let reader =
                          { new IIncrementalQuery<int> with
                              member _.Advance _ = not isCount
                              member _.TakeResult() = 0
                              member _.Dispose() = () }

                      scheduler.ReadAsync((fun () -> reader), true, isCount, stop.Token).AsTask()

                  let counts = Task.WhenAll(Array.init 40 (fun _ -> start true))
                  let! _ = start false
                  do! stop.CancelAsync()
                  let! _ = Task.WhenAny [| counts :> Task |]
                  Expect.isTrue counts.IsCanceled "the counts were cancelled"
              })

          Nodes.test "a long read that is cancelled while it waits for its turn ends, and others get the turn" (fun () ->
              task {
                  let scheduler = ReadScheduler 1
                  let started, release, running = startBlockingRead scheduler
                  do! started
                  use caller = new CancellationTokenSource()
                  let mutable last = 0
                  let waiting = read scheduler 5 (fun turn -> last <- turn) caller.Token
                  caller.Cancel()
                  let! ended = waiting.ContinueWith(fun (task: Task) -> task.IsCanceled)
                  Expect.isTrue ended "cancelled"
                  Expect.equal last 1 "it has read nothing more"
                  release.Set()
                  do! running
                  do! read scheduler 5 ignore CancellationToken.None
              })

          Nodes.test "an expensive request waits for a turn before it starts" (fun () ->
              task {
                  let scheduler = ReadScheduler 1
                  let started, release, running = startBlockingRead scheduler
                  do! started
                  let mutable begun = false
                  let large = readAs true scheduler 1 (fun _ -> begun <- true) CancellationToken.None
                  Expect.isFalse begun "not yet"
                  release.Set()
                  do! Task.WhenAll(running, large)
                  Expect.isTrue begun "in its turn"
              })

          Nodes.test "long reads alternate in time slices" (fun () ->
              task {
                  let scheduler = ReadScheduler 1
                  let order = Collections.Concurrent.ConcurrentQueue<int>()
                  let started, release, running = startBlockingRead scheduler
                  do! started

                  let all =
                      [ for reader in 1..3 -> read scheduler 4 (fun turn -> if turn > 1 then order.Enqueue reader) CancellationToken.None ]

                  release.Set()
                  do! Task.WhenAll(running :: all)
                  Expect.equal (List.ofSeq order) [ 1; 2; 3; 1; 2; 3; 1; 2; 3 ] "nobody reads twice before the others have read once"
              })

          taskCase "of many concurrent long reads only a few hold results in memory" (fun () ->
              task {
                  let scheduler = ReadScheduler 1
                  let held = ref 0
                  let isDone = ref false

                  let openReader () =
                      Interlocked.Increment held |> ignore

                      { new IIncrementalQuery<int> with
                          member _.Advance _ = isDone.Value
                          member _.TakeResult() = 1
                        interface IDisposable with
                            member _.Dispose() = Interlocked.Decrement held |> ignore }

                  let reads = [ for _ in 1..40 -> scheduler.ReadAsync(openReader, false, CancellationToken.None).AsTask() ]
                  let peak = held.Value
                  isDone.Value <- true
                  let! answers = Task.WhenAll reads
                  Expect.equal peak 16 "readers that are open while all wait"
                  Expect.equal (Array.sum answers) 40 "answers"
                  Expect.equal held.Value 0 "readers that are open at the end"
              }) ]
