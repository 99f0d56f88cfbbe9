/// Tests of members that lag, and of elections with unresponsive members.
module Regatta.Tables.Tests.CatchUpTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open DotNext.Net.Cluster.Consensus.Raft
open Regatta.Core
open Regatta.Raft.DotNext
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.FakePeers

let private signal () = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)

/// A member with a log: it takes what follows it, and refuses what does not.
type private FakeFollower(first: int64, reached: int64 -> unit) =
    let mutable last = first
    let mutable calls = 0
    member _.CallCount = Volatile.Read &calls

    member member'.Peer =
        { acceptingPeer with
            Append =
                fun request ->
                    Interlocked.Increment &calls |> ignore

                    if request.PreviousIndex > last then
                        Task.FromResult(AppendReply(request.Term, HeartbeatResult.Rejected, last))
                    else
                        last <- max last (FakePeers.lastIndex request)
                        reached last
                        acceptAll request }

let private lagging =
    testList
        "a member that lags"
        [ taskCase "gets one message after the other, not one per heartbeat"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
                  let payload = Array.zeroCreate<byte> 1_200_000
                  do! fake.SeedLog(1L, [ for _ in 1..30 -> payload ])
                  do! fake.Start()
                  let caughtUp = signal ()
                  let late = FakeFollower(0L, (fun last -> if last >= 31L then caughtUp.TrySetResult() |> ignore))
                  fake.SetPeer(2L, late.Peer)
                  do! fake.BecomeLeader()
                  do! await caughtUp.Task
                  // The first is refused, three entries of 1.2 MB go into each of the others.
                  Expect.isLessThan late.CallCount 20 "about as many messages as it takes"
              }

          taskCase "that refuses a message gets an earlier one at once"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
                  do! fake.SeedLog(1L, [ for number in 1..40 -> [| byte number |] ])
                  do! fake.Start()
                  let found = signal ()

                  // Its log is as long, but agrees up to the tenth entry only: DotNext goes back one by one.
                  let diverged =
                      { acceptingPeer with
                          Append =
                              fun request ->
                                  if request.PreviousIndex > 10L then
                                      Task.FromResult(AppendReply(request.Term, HeartbeatResult.Rejected, 40L))
                                  else
                                      found.TrySetResult() |> ignore
                                      acceptAll request }

                  fake.SetPeer(2L, diverged)
                  do! fake.BecomeLeader()
                  do! await found.Task
              } ]

let private behindACut =
    testList
        "a member whose log was compacted"
        [ taskCase "accepts the entries after its snapshot index, although the leader's message starts below it"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
                  do! fake.Start()
                  let nothing: byte array = [||]
                  let! _ = fake.Append(2L, 1L, (0L, 0L), 0L, [ for _ in 1..3 -> 1L, nothing ])
                  let! _ = fake.Append(2L, 2L, (3L, 1L), 6L, [ for _ in 1..3 -> 2L, nothing ])
                  do! await (fake.WaitForApplied 6L)
                  do! await (fake.Group.MaintainAsync())
                  Expect.equal fake.Group.Log.Bounds.FirstIndex 7L "cut behind the sixth, which is of term 2"
                  // Another leader has a log from the third on, and believes that this member ends at the second.
                  let! reply = fake.Append(3L, 3L, (2L, 1L), 6L, [ 1L, nothing; 2L, nothing; 2L, nothing; 2L, nothing; 3L, nothing ])
                  Expect.notEqual reply.Result HeartbeatResult.Rejected "what is committed is the same everywhere"
                  Expect.equal fake.Group.Log.LastIndex 7L "the rest follows"
                  let! below = fake.Append(3L, 3L, (2L, 1L), 7L, [ 1L, nothing; 2L, nothing ])
                  Expect.notEqual below.Result HeartbeatResult.Rejected "all of it is here already"
                  let! heartbeat = fake.Append(3L, 3L, (2L, 1L), 7L, [])
                  Expect.notEqual heartbeat.Result HeartbeatResult.Rejected "a heartbeat, too"
                  Expect.equal fake.Group.Log.LastIndex 7L "nothing is lost by it"
              } ]

let private elections =
    testList
        "an election"
        [ for count in [ 3; 5 ] do
              taskCase $"among {count} does not wait for a minority that does not answer"
              <| fun () ->
                  task {
                      use directory = new TempDirectory()
                      use fake = new GroupWithFakePeers(directory.Path, count, noTimerOptions)

                      for silent in int64 (count - count / 2) + 1L .. int64 count do
                          fake.SetPeer(silent, { Vote = (fun _ -> hangs); Append = (fun _ -> hangs) })

                      do! fake.Start()
                      do! await (fake.BecomeLeader())
                      let! _ = put fake.Group "key" "value"
                      ()
                  } ]

let tests = testList "Catching up" [ lagging; behindACut; elections ]
