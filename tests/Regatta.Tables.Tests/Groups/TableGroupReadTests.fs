/// Tests of read barriers and waiting for revisions.
module Regatta.Tables.Tests.TableGroupReadTests

open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.GroupRuns
open Regatta.Tables.Tests.InMemorySite

let private linearizable =
    testList
        "reads"
        [ taskCase "after a successful read barrier every write acknowledged before its request is visible"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  let mutable acknowledged = 0L
                  let mutable stop = false

                  let writers =
                      [| for writer in 1..4 ->
                             Task.Run<unit>(fun () ->
                                 task {
                                     while not (Volatile.Read &stop) do
                                         let! revision = put group $"key{writer}" "x"
                                         // The largest one acknowledged so far.
                                         let mutable seen = Volatile.Read &acknowledged

                                         while revision > seen && Interlocked.CompareExchange(&acknowledged, revision, seen) <> seen do
                                             seen <- Volatile.Read &acknowledged
                                 }) |]

                  let reader (seed: int) =
                      Task.Run<unit>(fun () ->
                          task {
                              for _ in 1 .. Scale.pick 200 5000 do
                                  let before = Volatile.Read &acknowledged
                                  let! outcome = barrier group
                                  Expect.isTrue outcome.Succeeded "confirmed"
                                  Expect.isGreaterThanOrEqual group.Reader.Revision before $"reader {seed}"
                          })

                  let! _ = awaitResult (Task.WhenAll [| for seed in 1..4 -> reader seed |])
                  Volatile.Write(&stop, true)
                  let! _ = awaitResult (Task.WhenAll writers)
                  ()
              }

          taskCase "a read barrier waits for the entry that the leader is syncing, which followers may have applied"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let applier = WriteGate()
                  let slow = ref 0L
                  let watch = { noObserver with Applied = fun node _ _ -> if node = slow.Value then applier.Pass() }
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptions, watch)
                  use _ = applier.OpenAtEnd()
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let disk, group = site.Node(leader).Gate, site.Node(leader).Group 7L
                  let! _ = put group "key" "old"
                  let! _ = barrier group
                  slow.Value <- leader
                  applier.Close()
                  disk.Close()
                  let writing = put group "key" "new"
                  do! await disk.Reached
                  let reading = barrierOrTimeout group
                  disk.Open()
                  let! mayRead = reading
                  Expect.isFalse mayRead "the leader still has the old value"
                  applier.Open()
                  let! _ = writing
                  let! outcome = barrier group
                  Expect.isTrue outcome.Succeeded "the leader has applied the entry"
              }

          taskCase "waiting for a revision ends when it is visible to readers"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  let third = group.WaitForRevisionAsync(3L, CancellationToken.None).AsTask()
                  let! _ = put group "a" "1"
                  let! _ = put group "a" "2"
                  Expect.isFalse third.IsCompleted "revision 2"
                  let! _ = put group "a" "3"
                  do! await third
                  do! await (group.WaitForRevisionAsync(2L, CancellationToken.None).AsTask())
                  use source = new CancellationTokenSource()
                  let never = group.WaitForRevisionAsync(99L, source.Token).AsTask()
                  source.Cancel()
                  do! awaitCompletion never
                  Expect.isTrue never.IsCanceled "who cancels is let go"
              } ]

let tests = testList "TableGroup" [ linearizable ]
