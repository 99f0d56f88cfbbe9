/// One of three members neither answers nor refuses calls: it is paused, or its machine is down. No timeouts run here, so a call that waits
/// for it never ends.
module Regatta.Tables.Tests.UnresponsiveMemberTests

open System
open System.Collections.Generic
open System.Threading.Tasks
open DotNext.Net.Cluster.Consensus.Raft
open Expecto
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.FakePeers

let private silent = { Vote = (fun _ -> hangs); Append = (fun _ -> hangs) }

/// A follower as Raft has it, with a log of entries of these terms.
let private follower (terms: int64 list) =
    let log = List<int64> terms

    let fits (request: AppendRequest) =
        request.PreviousIndex = 0L
        || (request.PreviousIndex <= int64 log.Count && log[int request.PreviousIndex - 1] = request.PreviousTerm)

    { acceptingPeer with
        Append =
            fun request ->
                if fits request then
                    let kept = int request.PreviousIndex
                    log.RemoveRange(kept, log.Count - kept)
                    log.AddRange(request.Entries |> Seq.map _.Term)
                    acceptAll request
                else
                    Task.FromResult(AppendReply(request.Term, HeartbeatResult.Rejected, int64 log.Count)) }

/// No timeouts, except for leadership checks.
let private optionsWithCheckTimeout (limit: TimeSpan) =
    GroupOptions(
        Engine = DotNextEngine.Instance,
        ElectionTimeout = noTimerOptions.ElectionTimeout,
        MaxElectionTimeout = noTimerOptions.MaxElectionTimeout,
        HeartbeatInterval = noTimerOptions.HeartbeatInterval,
        VoteTimeout = noTimerOptions.VoteTimeout,
        AppendTimeout = noTimerOptions.AppendTimeout,
        LeaderWaitTimeout = noTimerOptions.LeaderWaitTimeout,
        ReadBarrierTimeout = limit,
        FlushThresholdBytes = noTimerOptions.FlushThresholdBytes
    )

let private fake path =
    task {
        let fake = new GroupWithFakePeers(path, 3, noTimerOptions)
        do! fake.SeedLog(3L, [ for _ in 1..5 -> [||] ])
        do! fake.Start()
        return fake
    }

let private writes (fake: GroupWithFakePeers) =
    task {
        for number in 1L .. 20L do
            let! revision = put fake.Group $"key{number}" "value"
            Expect.equal revision number "one after the other"
    }

let tests =
    testList
        "An unresponsive member"
        [ for lacks, terms in
              [ "has all entries but the new leader's first one", [ 3L; 3L; 3L; 3L; 3L ]
                "lacks entries of the former leader", [ 3L; 3L ]
                "is empty", []
                "holds what was never committed", [ 3L; 3L; 2L; 2L; 2L; 2L; 2L ] ] do
              taskCase $"does not hold up a new leader whose other member {lacks}"
              <| fun () ->
                  task {
                      use directory = new TempDirectory()
                      use! fake = fake directory.Path
                      fake.SetPeer(2L, follower terms)
                      fake.SetPeer(3L, silent)
                      do! await (fake.BecomeLeader())
                      do! writes fake
                  }

          taskCase "does not delay a leader that was elected before it stopped responding"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use! fake = fake directory.Path
                  fake.SetPeer(2L, follower [ 3L; 3L; 3L; 3L; 3L ])
                  fake.SetPeer(3L, follower [ 3L; 3L; 3L; 3L; 3L ])
                  do! await (fake.BecomeLeader())
                  fake.SetPeer(3L, silent)
                  do! writes fake
                  let! read = barrier fake.Group
                  Expect.isTrue read.Succeeded $"reads are confirmed: {read.Reason}"
              }

          taskCase "does not delay that leader if the other member lagged by many messages at that time"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use! fake = fake directory.Path
                  let resume = TaskCompletionSource()
                  let behind = follower [ 3L; 3L; 3L; 3L; 3L ]
                  let mutable messages = 0

                  let slow =
                      { behind with
                          Append =
                              fun request ->
                                  task {
                                      do! resume.Task
                                      messages <- messages + 1
                                      return! behind.Append request
                                  } }

                  fake.SetPeer(2L, slow)
                  fake.SetPeer(3L, follower [ 3L; 3L; 3L; 3L; 3L ])
                  do! await (fake.BecomeLeader())
                  do! writes fake
                  let requested = TaskCompletionSource()

                  let fallsSilent _ =
                      requested.TrySetResult() |> ignore
                      hangs

                  fake.SetPeer(3L, { silent with Append = fallsSilent })
                  let late = put fake.Group "late" "value"
                  // The broadcast has started, and the other member has not received the previous ones.
                  do! await requested.Task
                  resume.SetResult()
                  let! revision = awaitResult late
                  Expect.equal revision 21L "two of three have it"
                  Expect.isLessThan messages 6 "one message answers all the rounds that had begun before it was sent"
              }

          taskCase "does not delay that leader if the other member returns with a new disk and fewer entries"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use! fake = fake directory.Path
                  do! await (fake.BecomeLeader())
                  let! _ = put fake.Group "before" "value"
                  fake.SetPeer(2L, follower [ 3L; 3L; 3L; 3L; 3L ])
                  fake.SetPeer(3L, silent)
                  let! revision = put fake.Group "after" "value"
                  Expect.equal revision 2L "behind what the others had"
              }

          taskCase "together with another one: a read without confirmation in time fails because there is no leader, and not as cancelled"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, optionsWithCheckTimeout (TimeSpan.FromMilliseconds 100.))
                  do! fake.Start()
                  do! await (fake.BecomeLeader())
                  fake.SetPeer(2L, silent)
                  fake.SetPeer(3L, silent)

                  // The timeouts of the reader and of the leadership check that it shares expire together, in any order.
                  for attempt in 1..10 do
                      let! read = barrier fake.Group
                      Expect.equal read.Failure GroupFailure.NoLeader $"attempt {attempt}: {read.Reason}"
              } ]
