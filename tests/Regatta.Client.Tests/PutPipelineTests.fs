module PutPipelineTests

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Client
open FakeSite
open ClientCalls

let private recordsThen (ended: unit -> unit) (pairs: (string * string) list) =
    let list = pairs |> List.mapi (fun i (key, value) -> PutRecord(int64 i + 1L, bytes key, bytes value))

    { new IAsyncEnumerable<PutRecord> with
        member _.GetAsyncEnumerator _ =
            let inner = (list :> seq<PutRecord>).GetEnumerator()

            { new IAsyncEnumerator<PutRecord> with
                member _.Current = inner.Current
                member _.MoveNextAsync() = ValueTask<bool>(inner.MoveNext())

                member _.DisposeAsync() =
                    ended ()
                    ValueTask.CompletedTask } }

let private records = recordsThen ignore

/// Writes a thousand records. Records after number `holdAfter` are only answered after the pipeline has stopped reading. So only puts that
/// were already in the window are written; a put beyond the window releases all answers.
let private runUntilFault
    holdAfter
    window
    (fault: Fault)
    (site: FakeSite.State)
    (run: IAsyncEnumerable<PutRecord> -> Task<PutPipelineResult>)
    =
    let ended = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)

    site.Fault <-
        fun name key ->
            let number = numberOf key

            if number >= holdAfter + window then ended.TrySetResult() |> ignore

            if number > holdAfter then ended.Task else fault name key

    run (recordsThen (fun () -> ended.TrySetResult() |> ignore) [ for i in 1..1000 -> $"k{i}", "v" ])

/// Calls are only answered when this many are in flight: a smaller window would never get an answer.
let private holdUntilInFlight count (site: FakeSite.State) =
    let full = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)

    site.Fault <-
        fun _ _ ->
            if lock site (fun () -> site.InFlight) = count then full.TrySetResult() |> ignore

            full.Task

let private pipeline =
    testList
        "Pipelined puts"
        [ taskCase "have at most as many in flight as the window allows" (fun () ->
              task {
                  use! site = start ()
                  holdUntilInFlight 4 site.State
                  use client = connect longTimeout [ site.Endpoint ]
                  let pipeline = PutPipeline(client, "default", 4)
                  let! result = pipeline.RunAsync(records [ for i in 1..40 -> $"k{i}", "v" ], false, noCancellation)
                  Expect.equal (result.Written, result.Failed) (40L, 0L) "all written"
                  Expect.equal site.State.MaxConcurrency 4 "never more"
              })

          taskCase "have fewer in flight if they are large, and one above the limit is sent alone" (fun () ->
              task {
                  use! site = start ()
                  let size = int (PutPipeline.MaxBytesInFlight / 4L)
                  holdUntilInFlight 3 site.State
                  use client = connect longTimeout [ site.Endpoint ]
                  let pipeline = PutPipeline(client, "default", 8)
                  let large = String('v', size)
                  // Four of them and their keys are a little more than the bound.
                  let! result = pipeline.RunAsync(records [ for i in 1..20 -> $"k{i}", large ], false, noCancellation)
                  Expect.equal (result.Written, result.Failed) (20L, 0L) "all written"
                  Expect.equal site.State.MaxConcurrency 3 "never more"
                  let! alone = pipeline.RunAsync(records [ "k", String('v', 5 * size) ], false, noCancellation)
                  Expect.equal alone.Failed 0L "larger than the bound"
              })

          taskCase "keep the order of the records of one key" (fun () ->
              task {
                  use! site = start ()
                  use client = connect longTimeout [ site.Endpoint ]
                  let pipeline = PutPipeline(client, "default", 8)
                  let! result = pipeline.RunAsync(records [ for i in 1..50 -> "k", string i ], false, noCancellation)
                  Expect.equal result.Written 50L "all written"
                  Expect.equal (site.State.Keys[Bytes.ofText "k"].Value.ToStringUtf8()) "50" "the last one"
                  Expect.equal site.State.MaxConcurrency 1 "one after the other"
              })

          taskCase "stop at a record that is refused, with every record before it written" (fun () ->
              task {
                  use! site = start ()

                  let fault _ key = if numberOf key = 30 then refuseWith StatusCode.FailedPrecondition "no" else Task.CompletedTask

                  use client = connect longTimeout [ site.Endpoint ]
                  let pipeline = PutPipeline(client, "default", 4)
                  let! result = runUntilFault 30 4 fault site.State (fun records -> pipeline.RunAsync(records, false, noCancellation))
                  Expect.equal [ for failure in result.Failures -> failure.Position ] [ 30L ] "the failure"

                  for i in 1..29 do
                      Expect.isTrue (site.State.Keys.ContainsKey(Bytes.ofText $"k{i}")) $"k{i} is written"

                  Expect.equal result.Written (int64 site.State.Keys.Count) "the count is exact"
                  Expect.isLessThan result.Written 33L "it stopped within the window"
              })

          taskCase "skip refused records if requested, but stop at an unknown outcome" (fun () ->
              task {
                  use! site = start ()

                  let fault _ key =
                      match numberOf key with
                      | 3
                      | 5 -> refuseWith StatusCode.FailedPrecondition "no"
                      | 300 -> refuseWith StatusCode.Unknown "lost"
                      | _ -> Task.CompletedTask

                  use client = connect longTimeout [ site.Endpoint ]
                  let pipeline = PutPipeline(client, "default", 4)
                  let! result = runUntilFault 300 4 fault site.State (fun records -> pipeline.RunAsync(records, true, noCancellation))
                  Expect.equal [ for failure in result.Failures -> failure.Position ] [ 3L; 5L; 300L ] "the failures"
                  Expect.isLessThan result.Written 301L "it stopped at the third"
              })

          taskCase "retry a put whose reply was lost, and stop before another record of its key" (fun () ->
              task {
                  use! site = start ()

                  site.State.Fault <-
                      fun _ _ -> if site.State.Calls.Count = 3 then refuseWith StatusCode.Unknown "lost" else Task.CompletedTask

                  use client = connect longTimeout [ site.Endpoint ]
                  let pipeline = PutPipeline(client, "default", 1, RetryFor = longTimeout)
                  let! result = pipeline.RunAsync(records [ "a", "1"; "b", "1"; "a", "2"; "b", "2" ], true, noCancellation)
                  Expect.equal (result.Written, [ for failure in result.Failures -> failure.Position ]) (3L, [ 4L ]) "written, failed"
              })

          taskCase "that are cancelled wait for those in flight and count them" (fun () ->
              task {
                  use! site = start ()
                  use cancel = new CancellationTokenSource()
                  site.State.Fault <- interruptAt 10 cancel

                  use client = connect longTimeout [ site.Endpoint ]
                  let pipeline = PutPipeline(client, "default", 4)
                  let! result = pipeline.RunAsync(records [ for i in 1..1000 -> $"k{i}", "v" ], false, cancel.Token)
                  Expect.isTrue result.Cancelled "cancelled"
                  Expect.equal result.Failed 0L "nothing failed"
                  Expect.equal result.Written (int64 site.State.Keys.Count) "the count is exact"
                  Expect.isLessThan result.Written 15L "it stopped within the window"
              })

          taskCase "that are cancelled before they begin write nothing, although there is room" (fun () ->
              task {
                  use! site = start ()
                  use client = connect longTimeout [ site.Endpoint ]
                  let pipeline = PutPipeline(client, "default", 4)
                  let! result = pipeline.RunAsync(records [ for i in 1..100 -> $"k{i}", "v" ], false, CancellationToken true)
                  Expect.equal (result.Cancelled, result.Written, site.State.Keys.Count) (true, 0L, 0) "cancelled, written, there"
              }) ]

let all = testList "client" [ pipeline ]
