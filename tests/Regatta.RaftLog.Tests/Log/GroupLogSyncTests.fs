/// Tests that only synced entries are acknowledged and committed.
module Regatta.RaftLog.Tests.GroupLogSyncTests

open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog.Log
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.GroupLogEntries

/// A leader's first entry could not be synced, and its commit has failed for that.
let private afterFailedSync (body: GroupFixture -> exn -> Task<unit>) =
    task {
        use directory = new TempDirectory()
        let gate = WriteGate()
        use log = new GroupFixture(directory.Path, Some gate)
        do! await (log.UpdateTerm 1L)
        gate.Close()
        let! _ = awaitResult (log.AppendAsLeader(1L, payload 1L))
        let commit = log.Commit 1L
        gate.Fail(IOException "no sync")
        let! cause = failure commit
        do! body log cause
    }

let private appending =
    testList
        "appending"
        [ taskCase "a follower's append returns only when its entries are synced"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let gate = WriteGate()
                  use log = new GroupFixture(directory.Path, Some gate)
                  do! await (log.UpdateTerm 1L)
                  gate.Close()
                  let append = log.AppendFromLeader(1L, [ 1L, payload 1L; 1L, payload 2L ])
                  do! await gate.Reached
                  Expect.isFalse append.IsCompleted "not before the sync"
                  Expect.equal log.PersistentState.LastEntryIndex 2L "the entries are in the log already"
                  gate.Open()
                  do! await append
              }

          taskCase "an append without entries acknowledges the previous entry, so it waits for its sync"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let gate = WriteGate()
                  use log = new GroupFixture(directory.Path, Some gate)
                  do! await (log.UpdateTerm 1L)
                  gate.Close()
                  let append = log.AppendFromLeader(1L, [ 1L, payload 1L ])
                  do! await gate.Reached
                  let empty = log.AppendFromLeader(2L, [])
                  Expect.isFalse empty.IsCompleted "entry 1 is not synced"
                  gate.Open()
                  do! await empty
                  do! await append
              }

          taskCase "existing entries are acknowledged only when they are synced"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let gate = WriteGate()
                  use log = new GroupFixture(directory.Path, Some gate)
                  do! await (log.UpdateTerm 1L)
                  gate.Close()
                  let first = log.AppendFromLeader(1L, [ 1L, payload 1L; 1L, payload 2L ])
                  do! await gate.Reached
                  let again = log.AppendFromLeader(1L, [ 1L, payload 1L; 1L, payload 2L ])
                  Expect.isFalse again.IsCompleted "the copy here is not synced"
                  gate.Open()
                  do! await first
                  do! await again
                  Expect.equal gate.GroupCommits 2 "term, entries; the repeated message wrote nothing"
              }

          taskCase "a leader's entry can be sent at once, and is committed only after its own sync"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let gate = WriteGate()
                  use log = new GroupFixture(directory.Path, Some gate)
                  do! await (log.UpdateTerm 1L)
                  gate.Close()
                  let! index = awaitResult (log.AppendAsLeader(1L, payload 1L))
                  Expect.equal index 1L "appended"
                  Expect.equal log.PersistentState.LastEntryIndex 1L "it counts"
                  do! await gate.Reached
                  let commit = log.Commit 1L
                  Expect.isFalse commit.IsCompleted "not committed on a promise"
                  Expect.equal log.PersistentState.LastCommittedEntryIndex 0L "commit index"
                  gate.Open()
                  let! count = awaitResult commit
                  Expect.equal count 1L "one entry committed"
                  Expect.equal log.PersistentState.LastCommittedEntryIndex 1L "commit index"
              }

          taskCase "a commit whose sync fails throws, and the commit index stays"
          <| fun () ->
              afterFailedSync (fun log cause ->
                  task {
                      Expect.stringContains cause.Message "no sync" "the cause"
                      Expect.equal log.PersistentState.LastCommittedEntryIndex 0L "nothing is committed"
                      let! _ = awaitResult log.FailStop.Failure
                      ()
                  })

          taskCase "after a failed sync a leader has no further entries to send"
          <| fun () ->
              afterFailedSync (fun log _ ->
                  task {
                      let! cause = failure (log.AppendAsLeader(1L, payload 2L))
                      Expect.stringContains cause.Message "no sync" "the cause"
                      Expect.equal log.PersistentState.LastEntryIndex 1L "the second one is not in the log"
                  })

          taskCase "appends wait while too many bytes are queued for the disk"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let gate = WriteGate()
                  let tight = RaftLogOptions(MaxPendingBytes = 1000L)
                  use log = new GroupFixture(directory.Path, Some gate, tight, nothingApplied)
                  do! await (log.UpdateTerm 1L)
                  gate.Close()
                  let! _ = awaitResult (log.AppendAsLeader(1L, large 1L 900))
                  do! await gate.Reached
                  let second = log.AppendAsLeader(1L, large 2L 900)
                  Expect.isFalse second.IsCompleted "no room"
                  gate.Open()
                  let! index = awaitResult second
                  Expect.equal index 2L "room as soon as the first is synced"
              } ]

let tests = testList "GroupLog" [ appending ]
