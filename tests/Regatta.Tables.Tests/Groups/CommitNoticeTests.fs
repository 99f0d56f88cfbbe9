/// Tests of commit indexes that a leader sends outside of AppendEntries.
module Regatta.Tables.Tests.CommitNoticeTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Raft.DotNext
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.GroupLogEntries
open Regatta.Tables.Tests.FakePeers

/// A follower's log in term 2 with three entries, the first committed.
let private follower (directory: string) =
    task {
        let log = new GroupFixture(directory)
        do! committed log 1L 1L
        do! await (log.UpdateTerm 2L)
        let records = [| for number in 2L .. 3L -> LogRecord.Create(2L, false, ReadOnlySpan(payload number)) |]
        do! log.Entries.ReserveUnsyncedBytesAsync(records |> Array.sumBy _.LongLength, CancellationToken.None).AsTask()
        do! await (log.Entries.AppendFromLeader(ReadOnlySpan records, 2L))
        return log
    }

let private commitCase name (steps: (EntryLog -> ValueTask) list) expected =
    taskCase name
    <| fun () ->
        task {
            use directory = new TempDirectory()
            let! opened = follower directory.Path
            use log = opened

            for step in steps do
                do! await ((step log.Entries).AsTask())

            Expect.equal log.Entries.CommitIndex expected "the commit index"
        }

let private leaderCommit term index (log: EntryLog) = log.OnLeaderCommitAsync(term, index)
let private matched term index (log: EntryLog) = log.OnMatchedAsync(term, index)

let private refuses name (message: byte array) =
    taskCase name
    <| fun () ->
        task {
            let! refusal =
                task {
                    try
                        do! CommitNoticeBatcher.ReceiveAsync(ReadOnlyMemory message, (fun _ -> failtest "a log was asked for")).AsTask()
                        return None
                    with :? InvalidDataException as e ->
                        return Some e.Message
                }

            Expect.isSome refusal "it is refused"
        }

let tests =
    testList
        "commit notices"
        [ commitCase "told after the entries are here" [ matched 2L 3L; leaderCommit 2L 3L ] 3L
          commitCase "told before the entries are here" [ leaderCommit 2L 3L; matched 2L 3L ] 3L
          commitCase "only what this log is known to have in common with the leader" [ matched 2L 2L; leaderCommit 2L 3L ] 2L
          commitCase "only what is committed" [ matched 2L 3L; leaderCommit 2L 2L ] 2L
          commitCase "of another term's leader nothing is known" [ leaderCommit 1L 3L; matched 2L 3L ] 1L
          commitCase "what was in common with another term's leader counts no longer" [ matched 1L 3L; leaderCommit 2L 3L ] 1L
          commitCase "a late notice takes nothing back" [ matched 2L 3L; leaderCommit 2L 3L; leaderCommit 2L 2L; leaderCommit 1L 3L ] 3L

          refuses "a message that is cut off" (PeerMessageCodec.EncodeNumbers(ReadOnlySpan [| 1L; 2L; 3L |]) |> Array.take 20)
          refuses "a message with a notice that is cut off" (PeerMessageCodec.EncodeNumbers(ReadOnlySpan [| 1L; 2L; 3L; 4L |]))

          taskCase "are sent if neither an entry nor a heartbeat follows"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
                  do! fake.Start()
                  do! fake.BecomeLeader()
                  let! outcome = awaitResult (fake.Group.ProposeAsync(ProposalLog.put 1 1, CancellationToken.None).AsTask())
                  Expect.equal outcome.Failure GroupFailure.None "the write"
                  let index = fake.Group.Log.CommitIndex

                  for node in [ 2L; 3L ] do
                      let! notice = awaitResult (fake.FirstCommitNotice node)

                      Expect.sequenceEqual
                          (PeerMessageCodec.DecodeNumbers notice)
                          [ 7L; fake.Group.Term; index ]
                          $"what node {node} was told"
              } ]
