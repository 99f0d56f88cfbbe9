/// Tests of reading a log, and of waiting for applied entries.
module Regatta.RaftLog.Tests.GroupLogReadTests

open System
open System.IO
open System.Threading
open Expecto
open Regatta.RaftLog.Log
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.GroupLogEntries

let private reading =
    testList
        "reading"
        [ taskCase "an empty range is an empty list"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 1L 3L
                  let! read = awaitResult (log.Read(4L, 3L))
                  Expect.equal read { Snapshot = None; Terms = []; Payloads = [] } "nothing"
              }

          taskCase "a read may return entries after the range, so that a lagging member gets them in one message"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 1L 9L
                  let! read = awaitResult (log.Read(3L, 4L))
                  Expect.equal read.Payloads.Length 7 "from 3 to 9"
              }

          taskCase "a range beyond the end is refused"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 1L 3L
                  let mutable refused = false

                  try
                      let! _ = awaitResult (log.Read(3L, 4L))
                      ()
                  with :? ArgumentOutOfRangeException ->
                      refused <- true

                  Expect.isTrue refused "refused"
              }

          taskCase "at or below the snapshot index there is one snapshot entry with that index and its term"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      task {
                          use log = new GroupFixture(directory.Path)
                          do! committed log 3L 10L
                          do! await (log.Entries.CompactAsync(6L, 0L))

                          for first in [ 1L; 6L ] do
                              let! read = awaitResult (log.Read(first, 10L))
                              Expect.equal read { Snapshot = Some 6L; Terms = [ 3L ]; Payloads = [ [||] ] } $"from {first}"
                      }

                  use log = new GroupFixture(directory.Path, None, smallLog, appliedAt 6L 3L)
                  let! read = awaitResult (log.Read(2L, 10L))
                  Expect.equal read.Snapshot (Some 6L) "the cut outlives a restart"
                  let! read = awaitResult (log.Read(7L, 10L))
                  Expect.equal read.Payloads [ for i in 7L .. 10L -> payload i ] "and so does what is behind it"
              }

          taskCase "a read returns at most about 4 MiB, and at least one entry"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let options = RaftLogOptions(TailCacheBytes = 1L, MaxPendingBytes = 100_000_000L)
                  use log = new GroupFixture(directory.Path, None, options, nothingApplied)
                  do! await (log.UpdateTerm 1L)

                  for index in 1L .. 10L do
                      let! _ = awaitResult (log.AppendAsLeader(1L, large index (if index = 9L then 6_000_000 else 1_000_000)))
                      ()

                  let check (where: string) =
                      task {
                          let! read = awaitResult (log.Read(1L, 10L))
                          Expect.equal read.Payloads.Length 4 $"{where}: four of one million bytes"
                          let! read = awaitResult (log.Read(9L, 10L))
                          Expect.equal [ for p in read.Payloads -> p.Length ] [ 6_000_000 ] $"{where}: a large one comes alone"
                      }

                  do! check "from memory"
                  let! _ = awaitResult (log.Commit 10L)
                  do! check "from disk"
              }

          taskCase "the term of an entry can be read from memory, from disk and at the snapshot index"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let options = RaftLogOptions(TailCacheBytes = 1L)
                  use log = new GroupFixture(directory.Path, None, options, nothingApplied)

                  for term in 1L .. 20L do
                      do! await (log.UpdateTerm term)
                      let! _ = awaitResult (log.AppendAsLeader(term, payload term))
                      ()

                  let! _ = awaitResult (log.Commit 15L)
                  do! await (log.Entries.CompactAsync(5L, 0L))

                  for index in 5L .. 20L do
                      let! read = awaitResult (log.Read(index, index, true))
                      Expect.equal read.Terms [ index ] $"term of entry {index}"
              }

          taskCase "entries that left memory are read from disk"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let options = RaftLogOptions(TailCacheBytes = 2_000L)
                  use log = new GroupFixture(directory.Path, None, options, nothingApplied)
                  do! await (log.UpdateTerm 1L)

                  for index in 1L .. 100L do
                      let! _ = awaitResult (log.AppendAsLeader(1L, large index 200))
                      let! _ = awaitResult (log.Commit index)
                      ()

                  let! read = awaitResult (log.Read(1L, 100L))
                  Expect.equal read.Payloads [ for i in 1L .. 100L -> large i 200 ] "all entries"

                  Expect.equal
                      [ for e in log.Entries.ReadCommitted(3L, 500L) -> e.Payload.ToArray() ]
                      [ large 3L 200; large 4L 200 ]
                      "for the applier too"
              }

          taskCase "waiting for apply ends when the entry is applied, not when it is committed"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 1L 3L
                  let second = log.PersistentState.WaitForApplyAsync(2L, CancellationToken.None).AsTask()
                  let next = log.PersistentState.WaitForApplyAsync(CancellationToken.None).AsTask()
                  Expect.isFalse second.IsCompleted "committed, but not applied"
                  log.Progress.Advance(1L, 1L)
                  do! await next
                  Expect.isFalse second.IsCompleted "entry 2 is not applied"
                  log.Progress.Advance(2L, 2L)
                  do! await second
                  do! await (log.PersistentState.WaitForApplyAsync(1L, CancellationToken.None).AsTask())
              }

          taskCase "waiting for apply can be cancelled, and fails when the group stops"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  use source = new CancellationTokenSource()
                  let cancelled = log.PersistentState.WaitForApplyAsync(5L, source.Token).AsTask()
                  let waiting = log.PersistentState.WaitForApplyAsync(5L, CancellationToken.None).AsTask()
                  let revision = log.Progress.WaitForRevisionAsync(5L, CancellationToken.None).AsTask()
                  source.Cancel()
                  do! awaitCompletion cancelled
                  Expect.isTrue cancelled.IsCanceled "cancelled"
                  Expect.isFalse waiting.IsCompleted "the other one waits on"
                  log.Progress.Fail(IOException "over")

                  for failed in [ waiting; revision; log.Progress.WaitForIndexAsync(9L, CancellationToken.None).AsTask() ] do
                      let! cause = failure failed
                      Expect.equal cause.Message "over" "the reason"
              } ]

let tests = testList "GroupLog" [ reading ]
