module Regatta.RaftLog.Tests.LogStoreTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog.Log
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.StoredEntries

let private rounds =
    testList
        "group commits"
        [ taskCase "synced records of all groups exist after reopening"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      withStore directory.Path (fun store ->
                          task {
                              do! fill store 5L 20 100
                              do! fill store 9L 3 5000
                          })

                  do!
                      withStore directory.Path (fun store ->
                          task {
                              Expect.sequenceEqual (store.ListGroups()) [ 5L; 9L ] "the groups"
                              Expect.equal (scan store 5L) [ for i in 1..20 -> int64 i, 3L, payload i 100 ] "entries of group 5"
                              Expect.equal (scan store 9L) [ for i in 1..3 -> int64 i, 3L, payload i 5000 ] "entries of group 9"
                              Expect.equal (store.ReadHardState 5L) (Nullable(HardState(3L, 0L, 0L, 0L))) "hard state"
                              Expect.isFalse (store.ReadHardState(6L).HasValue) "a group that was never here"
                          })
              }

          taskCase "all queued records of all groups are written in one group commit"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use failStop = new FailStop()
                  let gate = WriteGate()
                  use store = openStore directory.Path failStop (Some gate)
                  use _ = gate.OpenAtEnd()
                  gate.Close()
                  let first = enqueue store [ LogOp.Put(1L, 1L, sealedRecord 1L 1L 1L [||]) ]
                  do! await gate.Reached

                  let others = [| for group in 2L .. 100L -> enqueue store [ LogOp.Put(group, 1L, sealedRecord group 1L 1L [||]) ] |]

                  Expect.isFalse (others |> Array.exists _.IsCompleted) "nothing is acknowledged before its sync"
                  gate.Open()
                  do! await first
                  do! await (Task.WhenAll others)
                  Expect.equal gate.GroupCommits 2 "one round for the first, one for the 99 that came meanwhile"
                  Expect.equal (store.ListGroups().Count) 100 "all groups"
              }

          testCase "records that are queued while the writer finds its queue empty are written before they are acknowledged"
          <| fun () ->
              use directory = new TempDirectory()
              use failStop = new FailStop()
              use store = openStore directory.Path failStop None
              use finished = new CancellationTokenSource()

              // The writer looks at its queue again and again, and loses its core to these threads at any line.
              let wake () =
                  while not finished.IsCancellationRequested do
                      store.WakeWriter()

              let waking =
                  [| for _ in 1 .. 2 * Environment.ProcessorCount -> Task.Factory.StartNew(wake, TaskCreationOptions.LongRunning) |]

              try
                  for term in 1 .. Scale.pick 200 50_000 do
                      let state = HardState(int64 term, 0L, 0L, 0L)
                      Expect.isTrue ((enqueue store [ LogOp.Put(1L, state) ]).Wait testTimeout) "acknowledged"
                      Expect.equal (store.ReadHardState 1L) (Nullable state) $"record {term} is written"
              finally
                  finished.Cancel()
                  Task.WaitAll waking
          // Its threads take the processors from all other tests.
          |> testSequenced

          taskCase "a deletion and the records that replace it are applied in order"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      withStore directory.Path (fun store ->
                          task {
                              do! fill store 1L 10 10

                              do! await (enqueue store [ LogOp.Delete(1L, 5L, 10L); LogOp.Put(1L, 5L, sealedRecord 1L 5L 4L [| 5uy |]) ])
                          })

                  do!
                      withStore directory.Path (fun store ->
                          task {
                              let expected = [ for i in 1..4 -> int64 i, 3L, payload i 10 ] @ [ 5L, 4L, [| 5uy |] ]
                              Expect.equal (scan store 1L) expected "the old tail is gone, the new entry is there"
                          })
              }

          taskCase "a dropped group leaves no records, and does not affect its neighbours"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      withStore directory.Path (fun store ->
                          task {
                              for group in [ 1L; 2L; 3L ] do
                                  do! fill store group 5 10

                              do! await (store.DropAsync 2L)
                          })

                  do!
                      withStore directory.Path (fun store ->
                          task {
                              Expect.sequenceEqual (store.ListGroups()) [ 1L; 3L ] "groups"
                              Expect.equal (scan store 2L) [] "entries of the dropped group"
                              Expect.equal (scan store 3L).Length 5 "entries of its neighbour"
                          })
              }

          taskCase "closing writes what is queued"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use failStop = new FailStop()
                  let gate = WriteGate()
                  let store = openStore directory.Path failStop (Some gate)
                  gate.Close()
                  let first = enqueue store [ LogOp.Put(1L, HardState(1L, 0L, 0L, 0L)) ]
                  do! await gate.Reached
                  let second = enqueue store [ LogOp.Put(1L, 1L, sealedRecord 1L 1L 1L [||]) ]
                  let closing = Task.Run store.Dispose
                  gate.Open()
                  do! await closing
                  do! await first
                  do! await second
                  let late = enqueue store [ LogOp.Put(1L, 2L, sealedRecord 1L 2L 1L [||]) ]
                  Expect.isTrue late.IsFaulted "nothing can be queued any more"
                  do! withStore directory.Path (fun store -> task { Expect.equal (scan store 1L).Length 1 "entries" })
              } ]

let private failing =
    testList
        "a failed write"
        [ taskCase "fails all queued and later writes, and stops the node once"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use failStop = new FailStop()
                  let gate = WriteGate()
                  let store = openStore directory.Path failStop (Some gate)
                  do! fill store 1L 3 10
                  gate.Close()
                  let held = enqueue store [ LogOp.Put(1L, 4L, sealedRecord 1L 4L 3L [||]) ]
                  do! await gate.Reached
                  let queued = enqueue store [ LogOp.Put(2L, 1L, sealedRecord 2L 1L 3L [||]) ]
                  gate.Fail(IOException "no sync for you")
                  let! cause = awaitResult failStop.Failure
                  Expect.stringContains cause directory.Path "names the directory"
                  Expect.stringContains cause "no sync for you" "names the cause"

                  for waiting in [ held; queued ] do
                      do! awaitCompletion waiting
                      Expect.isTrue waiting.IsFaulted "what waited has failed"

                  let late = enqueue store [ LogOp.Put(1L, 5L, sealedRecord 1L 5L 3L [||]) ]
                  Expect.isTrue late.IsFaulted "what comes later fails at once"
                  failStop.Trigger "something else"
                  Expect.equal failStop.Cause cause "the first cause stays"
                  store.Dispose()

                  do!
                      withStore directory.Path (fun store ->
                          task { Expect.equal (scan store 1L).Length 3 "what was acknowledged is there" })
              }

          taskCase "releases its bytes of the budget"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use failStop = new FailStop()
                  let gate = WriteGate()
                  use store = openStore directory.Path failStop (Some gate)
                  use _ = gate.OpenAtEnd()
                  let record = sealedRecord 1L 1L 1L (payload 1 1000)
                  do! store.UnsyncedBytesBudget.ReserveAsync(int64 record.Length, Threading.CancellationToken.None)
                  Expect.equal store.UnsyncedBytesBudget.ReservedBytes (int64 record.Length) "taken"
                  gate.Fail(IOException "no")
                  let doomed = enqueue store [ LogOp.Put(1L, 1L, record) ]
                  do! awaitCompletion doomed
                  let! _ = awaitResult failStop.Failure
                  store.Dispose()
                  Expect.equal store.UnsyncedBytesBudget.ReservedBytes 0L "given back"
              } ]

let private closing =
    taskCase "reads that run while it is closed end with their result, and later ones with ObjectDisposedException"
    <| fun () ->
        task {
            use directory = new TempDirectory()

            for _ in 1..20 do
                use failStop = new FailStop()
                let store = openStore directory.Path failStop None
                do! fill store 5L 50 1000
                let reading = [| for _ in 1..4 -> TaskCompletionSource() |]

                let read (isReading: TaskCompletionSource) =
                    try
                        while true do
                            Expect.equal (scan store 5L).Length 50 "a whole read"
                            isReading.TrySetResult() |> ignore
                    with :? ObjectDisposedException ->
                        ()

                let readers =
                    reading
                    |> Array.map (fun isReading -> Task.Factory.StartNew((fun () -> read isReading), TaskCreationOptions.LongRunning))

                do! await (Task.WhenAll(reading |> Array.map _.Task))
                store.Dispose()
                do! await (Task.WhenAll readers)
        }

let private fileCount =
    taskCase "ascending entries that are flushed at each of 40 restarts leave fewer than 20 data files"
    <| fun () ->
        task {
            use directory = new TempDirectory()

            for index in 1L .. 40L do
                do!
                    withStore directory.Path (fun store ->
                        task { do! await (enqueue store [ LogOp.Put(5L, index, sealedRecord 5L index 3L [||]) ]) })

            Expect.isLessThan (Directory.GetFiles(directory.Path, "*.sst").Length) 20 "data files"
        }

let tests = testList "RaftLogStore" [ rounds; failing; closing; fileCount ]
