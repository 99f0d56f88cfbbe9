/// Tests of snapshots that replace entries of a log.
module Regatta.RaftLog.Tests.GroupLogSnapshotTests

open Expecto
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.GroupLogEntries

let private snapshots =
    testList
        "a snapshot"
        [ taskCase "is accepted only if its state is on this node's disk"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! await (log.UpdateTerm 3L)
                  log.Flushed <- 9L
                  let! _ = failure (log.InstallSnapshot(10L, 3L))
                  Expect.equal log.PersistentState.LastEntryIndex 0L "the log is as it was"
                  log.Flushed <- 10L
                  do! await (log.InstallSnapshot(10L, 3L))

                  Expect.equal
                      (log.PersistentState.LastEntryIndex, log.PersistentState.LastCommittedEntryIndex)
                      (10L, 10L)
                      "the log goes on behind it"
              }

          taskCase "keeps later entries if the log has the snapshot's last entry"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      task {
                          use log = new GroupFixture(directory.Path)
                          do! await (log.UpdateTerm 3L)
                          do! await (log.AppendFromLeader(1L, [ for i in 1L .. 8L -> 3L, payload i ]))
                          log.Flushed <- 5L
                          do! await (log.InstallSnapshot(5L, 3L))
                          let! read = awaitResult (log.Read(6L, 8L))
                          Expect.equal read.Payloads [ for i in 6L .. 8L -> payload i ] "the tail"
                      }

                  use log = new GroupFixture(directory.Path, None, smallLog, appliedAt 5L 3L)
                  Expect.equal (log.Entries.Bounds.FirstIndex, log.PersistentState.LastEntryIndex) (6L, 8L) "after a restart"
              }

          taskCase "drops later entries if the terms at the snapshot index differ"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      task {
                          use log = new GroupFixture(directory.Path)
                          do! await (log.UpdateTerm 3L)
                          do! await (log.AppendFromLeader(1L, [ for i in 1L .. 8L -> 3L, payload i ]))
                          do! await (log.UpdateTerm 4L)
                          log.Flushed <- 5L
                          do! await (log.InstallSnapshot(5L, 4L))
                          Expect.equal log.PersistentState.LastEntryIndex 5L "entries 6 to 8 are another history's"
                          do! await (log.AppendFromLeader(6L, [ 4L, payload 60L ]))
                      }

                  use log = new GroupFixture(directory.Path, None, smallLog, appliedAt 5L 4L)
                  let! read = awaitResult (log.Read(6L, 6L))
                  Expect.equal (read.Terms, read.Payloads) ([ 4L ], [ payload 60L ]) "the new history goes on behind the snapshot"
              }

          taskCase "that disagrees with a committed entry is refused"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 3L 8L
                  do! await (log.UpdateTerm 4L)
                  log.Flushed <- 8L
                  let! _ = failure (log.InstallSnapshot(5L, 4L))
                  Expect.equal log.PersistentState.LastEntryIndex 8L "nothing was lost"
              } ]

let tests = testList "GroupLog" [ snapshots ]
