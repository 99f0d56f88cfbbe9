/// Tests of the batcher: the content of entries, and the outcomes of calls.
module Regatta.Tables.Tests.BatcherTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.ProposalLog

let tests =
    testList
        "Batcher"
        [ taskCase "commands that arrive while an entry is being committed become the next entry, in order"
          <| fun () ->
              task {
                  let log = FakeLog options
                  let first = log.Propose(put 1 10)
                  let entry = log.Next()
                  Expect.equal (numbers entry) [ 1 ] "the first goes alone"
                  let others = [ for number in 2..50 -> log.Propose(put number 10) ]
                  Expect.equal log.Count 0 "one proposal is in flight"
                  entry.Waiters.OnCommitted()
                  let second = log.Next()
                  Expect.equal (numbers second) [ 2..50 ] "all others together, before the first is applied"
                  Expect.isFalse first.IsCompleted "committed is not applied"
                  apply entry 1
                  let! done' = outcome first
                  Expect.equal (nonNull done'.Result).Revision 1L "the first one's revision"
                  apply second 2

                  for number, waiting in List.indexed others do
                      let! done' = outcome waiting
                      Expect.equal (nonNull done'.Result).Revision (int64 (number + 2)) "each its own result"

                  Expect.equal log.Batcher.PendingCount 0 "nobody waits"
              }

          testCase "a late outcome of an entry whose callers have their results does not affect later callers" (fun () ->
              let log = FakeLog options
              let first = log.Batcher.ProposeAsync(put 1 1, CancellationToken.None)
              let entry = log.Next()
              apply entry 1
              Expect.isTrue first.IsCompleted "it has its result"
              // Read on this thread, whose next caller gets the same object.
              Expect.equal (first.GetAwaiter().GetResult()).Failure GroupFailure.None "done"
              let second = log.Batcher.ProposeAsync(put 2 1, CancellationToken.None)
              let next = log.Next()
              entry.Waiters.OnOutcomeUnknown "the leadership was lost a moment too late"
              Expect.isFalse second.IsCompleted "it waits for its own entry"
              Expect.equal log.Batcher.PendingCount 1 "it waits"
              apply next 2
              Expect.equal (second.GetAwaiter().GetResult()).Failure GroupFailure.None "done")

          testCase "an exception of the log leaves no caller and no stop waiting" (fun () ->
              let failing = Func<_, _, Task>(fun _ _ -> raise (OutOfMemoryException()))

              let batcher =
                  Proposals.ProposalBatcher(
                      options,
                      TimeProvider.System,
                      LogAdmission TimeProvider.System,
                      (fun () -> 0L),
                      failing,
                      (fun _ -> Nullable()),
                      ignore,
                      ignore
                  )

              let call = batcher.ProposeAsync(put 1 1, CancellationToken.None)
              Expect.throwsT<OutOfMemoryException> (batcher :> IThreadPoolWorkItem).Execute "the node learns of it"
              Expect.isTrue (call.IsCompleted && batcher.DrainAsync().IsCompleted) "nobody waits"
              Expect.equal call.Result.Failure GroupFailure.Unknown "the outcome")

          taskCase "an entry is limited in bytes, and a larger command has its own entry"
          <| fun () ->
              task {
                  let log = FakeLog(GroupOptions(MaxEntryBytes = 1000))
                  let calls = [ for number, size in [ 1, 1; 2, 400; 3, 400; 4, 400; 5, 5000; 6, 1 ] -> log.Propose(put number size) ]
                  let entries = ResizeArray()

                  while List.sum (List.map List.length (List.ofSeq entries)) < 6 do
                      let entry = log.Next()
                      entries.Add(numbers entry)
                      apply entry 1

                  Expect.equal (List.concat entries) [ 1..6 ] "in order"
                  Expect.contains entries [ 5 ] "the large one alone"
                  Expect.isLessThan (entries |> Seq.map List.length |> Seq.max) 4 "never three of 400 bytes with another"

                  for call in calls do
                      let! done' = outcome call
                      Expect.equal done'.Failure GroupFailure.None "done"
              }

          taskCase "an entry is limited in commands"
          <| fun () ->
              task {
                  let log = FakeLog(GroupOptions(MaxEntryCommands = 10))
                  let first = log.Propose(put 0 1)
                  let entry = log.Next()
                  let others = [ for number in 1..25 -> log.Propose(put number 1) ]
                  apply entry 1
                  let sizes = ResizeArray()

                  while Seq.sum sizes < 25 do
                      let entry = log.Next()
                      sizes.Add (numbers entry).Length
                      apply entry 2

                  Expect.sequenceEqual sizes [ 10; 10; 5 ] "entries"
                  let! _ = outcome first
                  let! _ = awaitResult (Task.WhenAll others)
                  ()
              }

          taskCase "a command above the queue's limit is refused at once"
          <| fun () ->
              task {
                  let log = FakeLog(GroupOptions(MaxPendingWrites = 5))
                  let waiting = [ for number in 1..5 -> log.Propose(put number 1) ]
                  let! refused = outcome (log.Propose(put 6 1))
                  Expect.equal refused.Failure GroupFailure.Overloaded "overloaded"
                  let applied = ResizeArray()

                  while applied.Count < 5 do
                      let entry = log.Next()
                      applied.AddRange(numbers entry)
                      apply entry 1

                  Expect.sequenceEqual applied [ 1..5 ] "only what was taken"
                  let! _ = awaitResult (Task.WhenAll waiting)
                  let again = log.Propose(put 7 1)
                  apply (log.Next()) 6
                  let! done' = outcome again
                  Expect.equal done'.Failure GroupFailure.None "there is room again"
              }

          taskCase "the bytes of queued commands are limited, too"
          <| fun () ->
              task {
                  let log = FakeLog(GroupOptions(MaxPendingBytes = 1000L))
                  let first = log.Propose(put 1 5000)
                  let! refused = outcome (log.Propose(put 2 1))
                  Expect.equal refused.Failure GroupFailure.Overloaded "a large one is taken alone; then there is no room"
                  apply (log.Next()) 1
                  let! done' = outcome first
                  Expect.equal done'.Failure GroupFailure.None "the large one"
              }

          taskCase "callers of a lost entry get an unknown outcome, and the next entry is proposed"
          <| fun () ->
              task {
                  let log = FakeLog options
                  let lost = log.Propose(put 1 1)
                  let entry = log.Next()
                  let next = log.Propose(put 2 1)
                  entry.Waiters.OnOutcomeUnknown "a test says so"
                  let! outcome' = outcome lost
                  Expect.equal outcome'.Failure GroupFailure.Unknown "unknown"
                  Expect.stringContains (nonNull outcome'.Reason) "a test says so" "the reason"
                  apply (log.Next()) 1
                  let! done' = outcome next
                  Expect.equal done'.Failure GroupFailure.None "the next one"
              }

          taskCase "closing refuses queued and new commands, and waits for the current entry"
          <| fun () ->
              task {
                  let log = FakeLog options
                  let first = log.Propose(put 1 1)
                  let entry = log.Next()
                  let waiting = log.Propose(put 2 1)
                  log.Batcher.Close(GroupFailure.Stopped, "closing")
                  let! stopped = outcome waiting
                  Expect.equal stopped.Failure GroupFailure.Stopped "who waited"
                  let! late = outcome (log.Propose(put 3 1))
                  Expect.equal late.Failure GroupFailure.Stopped "who comes late"
                  let drained = log.Batcher.DrainAsync()
                  Expect.isFalse drained.IsCompleted "an entry is on its way"
                  apply entry 1
                  do! await drained
                  let! done' = outcome first
                  Expect.equal done'.Failure GroupFailure.None "the entry on its way"
                  Expect.equal log.Count 0 "nothing else was proposed"
              }

          taskCase "commands are refused at once while the group has a reason to"
          <| fun () ->
              task {
                  let log = FakeLog options
                  log.Refusal <- Nullable(ProposalOutcome.Failed(GroupFailure.DiskFull, "full"))
                  let! refused = outcome (log.Propose(put 1 1))
                  Expect.equal refused.Failure GroupFailure.DiskFull "refused"
                  log.Refusal <- Nullable()
                  let accepted = log.Propose(put 1 1)
                  apply (log.Next()) 1
                  let! done' = outcome accepted
                  Expect.equal done'.Failure GroupFailure.None "taken"
              } ]
