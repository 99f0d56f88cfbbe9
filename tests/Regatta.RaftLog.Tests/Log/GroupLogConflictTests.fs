/// Tests of conflicting entries in a log: which ones replace others, and which are refused.
module Regatta.RaftLog.Tests.GroupLogConflictTests

open System
open System.Threading
open DotNext.IO.Log
open Expecto
open Regatta.RaftLog.Log
open Regatta.Raft.DotNext
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.GroupLogEntries

let private appending =
    testList
        "appending"
        [ taskCase "a late message does not truncate entries with matching terms"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! await (log.UpdateTerm 1L)
                  do! await (log.AppendFromLeader(1L, [ for i in 1L .. 5L -> 1L, payload i ]))
                  do! await (log.AppendFromLeader(2L, [ 1L, payload 2L; 1L, payload 3L ]))
                  Expect.equal log.PersistentState.LastEntryIndex 5L "entries 4 and 5 stay"
                  let! read = awaitResult (log.Read(1L, 5L))
                  Expect.equal read.Payloads [ for i in 1L .. 5L -> payload i ] "all as they were"
              }

          taskCase "an entry of another term replaces the tail, in one group commit"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let gate = WriteGate()

                  do!
                      task {
                          use log = new GroupFixture(directory.Path, Some gate)
                          do! await (log.UpdateTerm 1L)
                          do! await (log.AppendFromLeader(1L, [ for i in 1L .. 5L -> 1L, payload i ]))
                          do! await (log.UpdateTerm 2L)
                          let before = gate.GroupCommits
                          do! await (log.AppendFromLeader(3L, [ 1L, payload 3L; 2L, payload 40L ]))
                          Expect.equal gate.GroupCommits (before + 1) "the truncation and the new entry went together"
                          Expect.equal log.PersistentState.LastEntryIndex 4L "entry 5 is gone"
                      }

                  use log = new GroupFixture(directory.Path, None)
                  let! read = awaitResult (log.Read(1L, 4L))
                  Expect.equal read.Terms [ 1L; 1L; 1L; 2L ] "terms after reopening"
                  Expect.equal read.Payloads [ payload 1L; payload 2L; payload 3L; payload 40L ] "entries after reopening"
              }

          taskCase "callers of a replaced proposal are told that it is lost"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! await (log.UpdateTerm 1L)
                  let waiters = RecordingWaiters()
                  let proposal = ProposedEntry waiters
                  let entry = ProposalLogEntry(1L, ReadOnlyMemory(payload 1L), proposal)
                  let! _ = awaitResult (log.PersistentState.AppendAsync(entry, CancellationToken.None).AsTask())
                  Expect.isTrue proposal.IsInLog "in the log"
                  do! await (log.UpdateTerm 2L)
                  do! await (log.AppendFromLeader(1L, [ 2L, payload 9L ]))
                  Expect.equal waiters.Notifications [ "lost" ] "told once"
              }

          taskCase "a committed entry is never replaced"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 1L 3L
                  do! await (log.UpdateTerm 2L)
                  do! await (log.AppendFromLeader(2L, [ 2L, payload 90L; 2L, payload 91L ]))
                  let! read = awaitResult (log.Read(1L, 3L))
                  Expect.equal read.Terms [ 1L; 1L; 1L ] "what was committed stays; skipping it is what was asked for"

                  let strict =
                      log.PersistentState
                          .AppendAsync(
                              new LogEntryProducer<Entry>([| Entry(2L, payload 9L) |]) :> ILogEntryProducer<Entry>,
                              2L,
                              false,
                              CancellationToken.None
                          )
                          .AsTask()

                  let! cause = failure strict
                  Expect.stringContains cause.Message "committed" "refused where skipping was not asked for"
              }

          taskCase "a gap is refused and does not change the log"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 1L 3L
                  let! _ = failure (log.AppendFromLeader(5L, [ 1L, payload 5L ]))
                  Expect.equal log.PersistentState.LastEntryIndex 3L "last index"
                  Expect.equal log.Store.UnsyncedBytesBudget.ReservedBytes 0L "no room is kept"
              }

          taskCase "entries with decreasing terms, or terms above the group's, are refused"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 2L 3L
                  let! _ = failure (log.AppendFromLeader(4L, [ 1L, payload 4L ]))
                  let! _ = failure (log.AppendFromLeader(4L, [ 3L, payload 4L ]))
                  Expect.equal log.PersistentState.LastEntryIndex 3L "last index"
                  Expect.equal log.Store.UnsyncedBytesBudget.ReservedBytes 0L "no room is kept"
              }

          taskCase "an entry before the first term is refused, so a group with entries always has a term record"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  let! _ = failure (log.AppendFromLeader(1L, [ 0L, payload 1L ]))
                  let! _ = failure (log.AppendAsLeader(0L, payload 1L))
                  Expect.equal log.PersistentState.LastEntryIndex 0L "nothing was appended"
                  Expect.equal log.Store.UnsyncedBytesBudget.ReservedBytes 0L "no room is kept"
              }

          taskCase "a proposal with an old term is refused without any effect"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! committed log 2L 1L
                  let proposal = ProposedEntry(RecordingWaiters())
                  let entry = ProposalLogEntry(1L, ReadOnlyMemory(payload 1L), proposal)
                  let! cause = failure (log.PersistentState.AppendAsync(entry, CancellationToken.None).AsTask())
                  Expect.isTrue (cause :? StaleTermException) "the reason"
                  Expect.isFalse proposal.IsInLog "not in the log"
                  Expect.equal log.PersistentState.LastEntryIndex 1L "last index"
              } ]

let tests = testList "GroupLog" [ appending ]
