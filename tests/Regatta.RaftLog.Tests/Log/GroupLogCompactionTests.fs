/// Tests of what log compaction deletes and retains.
module Regatta.RaftLog.Tests.GroupLogCompactionTests

open System
open Expecto
open Regatta.RaftLog.Log
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.GroupLogEntries

let private cutting =
    testList
        "compaction"
        [ taskCase "never goes above the commit index"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 1L 5L
                  let! _ = awaitResult (log.AppendAsLeader(1L, payload 6L))
                  Expect.throws (fun () -> log.Entries.CompactAsync(6L, 0L) |> ignore) "entry 6 is not committed"
                  Expect.equal log.Entries.Bounds.FirstIndex 1L "nothing was cut"
              }

          taskCase "deletes entries and stores the snapshot index in one group commit"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let gate = WriteGate()

                  do!
                      task {
                          use log = new GroupFixture(directory.Path, Some gate)
                          do! committed log 2L 8L
                          let before = gate.GroupCommits
                          do! await (log.Entries.CompactAsync(5L, 0L))
                          Expect.equal gate.GroupCommits (before + 1) "one round"
                          do! await (log.Entries.CompactAsync(5L, 0L))
                          do! await (log.Entries.CompactAsync(4L, 0L))
                          Expect.equal gate.GroupCommits (before + 1) "nothing more to cut"
                          Expect.equal log.Entries.Bounds.FirstIndex 6L "first entry"
                      }

                  use failStop = new FailStop()
                  use store = openStore (directory.PathOf "log") failStop None
                  let left = ResizeArray()

                  store.Scan(
                      7L,
                      1L,
                      Int64.MaxValue - 1L,
                      (fun index _ ->
                          left.Add index
                          true)
                  )

                  Expect.sequenceEqual left [ 6L; 7L; 8L ] "entries on disk"
                  let hardState = store.ReadHardState(7L).Value
                  Expect.equal (hardState.SnapshotIndex, hardState.SnapshotTerm) (5L, 2L) "the cut"
              }

          taskCase "retains the requested bytes"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! await (log.UpdateTerm 1L)

                  for index in 1L .. 100L do
                      let! _ = awaitResult (log.AppendAsLeader(1L, large index 20_000))
                      ()

                  let! _ = awaitResult (log.Commit 100L)
                  do! await (log.Entries.CompactAsync(80L, 500_000L))
                  let left = 80L - log.Entries.Bounds.FirstIndex + 1L
                  Expect.isGreaterThanOrEqual (left * 20_000L) 500_000L "at least so many bytes below the flushed index"
                  Expect.isLessThan (left * 20_000L) 700_000L "and not many more"
              }

          taskCase "an empty log has no bytes"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 1L 5L
                  Expect.isGreaterThan log.Entries.Bounds.Bytes 0L "five entries"
                  Expect.isGreaterThan (log.Entries.BytesAfter 4L) 0L "behind the fourth"
                  Expect.equal (log.Entries.BytesAfter 5L) 0L "behind the last"
                  do! await (log.Entries.CompactAsync(5L, 0L))
                  Expect.equal log.Entries.Bounds.Bytes 0L "none"
              } ]

let tests = testList "GroupLog" [ cutting ]
