/// Tests of what a leader may commit, with members played by the test, whose answers DotNext may misinterpret.
module Regatta.Tables.Tests.CommitGuardTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open DotNext.Net.Cluster.Consensus.Raft
open Regatta.Core
open Regatta.Transport
open Regatta.Raft.DotNext
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.FakePeers

/// Three of these fill a message.
let private megabyte = String('x', 1_200_000)

let private signal () = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)

/// A member that is not there until `isReachable`; then it takes three messages, and hangs at the next one.
let private laggingPeer (isReachable: unit -> bool) (took: unit -> unit) (stuck: TaskCompletionSource) =
    let mutable acceptedCount = 0

    { acceptingPeer with
        Append =
            fun request ->
                if not (isReachable ()) then
                    unavailable 4L
                elif acceptedCount = 3 then
                    stuck.TrySetResult() |> ignore
                    hangs
                else
                    acceptedCount <- acceptedCount + 1
                    took ()
                    acceptAll request }

/// Members 2 and 3 have all entries and member 4 only the first one when another entry is written. Node 1 and member 2 have the new entry,
/// member 4 answers to a truncated batch, and the others have not answered at that time. Then they stop.
let private withLaggingMember (fake: GroupWithFakePeers) (count: int) =
    task {
        let silentIds = [ 5L .. int64 count ]
        let playDead = { acceptingPeer with Append = (fun _ -> unavailable 0L) }

        for other in 4L :: silentIds do
            fake.SetPeer(other, playDead)

        for number in 1..12 do
            let! _ = put fake.Group $"key{number}" megabyte
            ()

        let committed = fake.Group.Log.CommitIndex
        let stuck, released = signal (), signal ()

        let absent =
            { acceptingPeer with
                Append =
                    fun request ->
                        if lastIndex request <= committed then
                            acceptAll request
                        else
                            task {
                                do! released.Task
                                return! unavailable 0L
                            } }

        // Late enough that the answer has been counted: earlier, nothing would go wrong without the guard either.
        let release () =
            task {
                do! Task.Delay 100
                released.TrySetResult() |> ignore
            }
            |> ignore

        fake.SetPeer(3L, absent)

        for other in silentIds do
            fake.SetPeer(other, absent)

        // Each of the first three messages is truncated, so four are needed.
        fake.SetPeer(4L, laggingPeer (fun () -> fake.Group.Log.LastIndex > committed) release stuck)

        let write = fake.Group.ProposeAsync(PutCommand(bytes "key", bytes "value", false), CancellationToken.None).AsTask()

        do! await stuck.Task
        return committed, write
    }

let private median =
    testList
        "with more than three members"
        [ for count in [ 4; 5 ] do
              taskCase $"{count}: a batch cut short commits nothing that less than a majority has"
              <| fun () ->
                  task {
                      use directory = new TempDirectory()
                      use fake = new GroupWithFakePeers(directory.Path, count, noTimerOptions)
                      do! fake.Start()
                      do! fake.BecomeLeader()
                      let! committed, write = withLaggingMember fake count
                      // It gets another request, so the broadcast that it has answered is complete.
                      Expect.equal fake.Group.Log.CommitIndex committed "the last write is on two nodes and nowhere else"
                      Expect.isFalse write.IsCompleted "and not acknowledged"
                  } ]

let private ownTerm =
    testList
        "entries of former terms"
        [ taskCase "are not committed by counting replicas, although a member reports them as entries of the current term"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
                  let payload = Array.zeroCreate<byte> 1_200_000
                  do! fake.SeedLog(1L, [ for _ in 1..9 -> payload ])
                  do! fake.Start()
                  let stuck = signal ()
                  let mutable acceptedCount = 0

                  // Empty at first. DotNext's follower says of every batch that it holds an entry of the leader's term, once that was so.
                  let empty =
                      { acceptingPeer with
                          Append =
                              fun request ->
                                  if acceptedCount = 0 && request.PreviousIndex > 0L then
                                      Task.FromResult(AppendReply(request.Term, HeartbeatResult.Rejected, 0L))
                                  elif acceptedCount = 2 then
                                      stuck.TrySetResult() |> ignore
                                      hangs
                                  else
                                      acceptedCount <- acceptedCount + 1
                                      acceptAll request }

                  fake.SetPeer(2L, empty)
                  fake.SetPeer(3L, { acceptingPeer with Append = (fun _ -> unavailable 3L) })
                  let! _ = fake.Receive(2L, PeerMethod.Campaign, [||])
                  do! await stuck.Task
                  Expect.isGreaterThan fake.Group.Term 1L "it leads in another term"
                  Expect.equal fake.Group.Log.CommitIndex 0L "another leader may still replace them (figure 8 of the Raft paper)"
              }

          taskCase "are reported as entries of the leader's term by DotNext's follower, so that answer is not used"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
                  do! fake.Start()
                  let! first = fake.Append(2L, 1L, (0L, 0L), 0L, [ 1L, [| 1uy |] ])
                  Expect.equal first.Result HeartbeatResult.ReplicatedWithLeaderTerm "rightly"
                  let! second = fake.Append(3L, 2L, (1L, 1L), 0L, [ 1L, [| 2uy |] ])

                  Expect.equal
                      second.Result
                      HeartbeatResult.ReplicatedWithLeaderTerm
                      "wrongly: once true, it stays so. When this fails DotNext has been mended, and the guard in GroupMember is no longer needed for it"
              } ]

let private staleTail =
    testList
        "on a follower"
        [ taskCase "never exceeds the last entry that matches the leader's message"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
                  do! fake.Start()
                  let nothing: byte array = [||]
                  let! _ = fake.Append(2L, 1L, (0L, 0L), 0L, [ for _ in 1..3 -> 1L, nothing ])
                  // The next leader has other second and third entries.
                  let! _ = fake.Append(3L, 2L, (1L, 1L), 3L, [])
                  Expect.equal (fake.Group.Log.CommitIndex, fake.Group.Log.LastIndex) (1L, 3L) "DotNext sees to it"
                  let! _ = fake.Append(3L, 2L, (1L, 1L), 3L, [ 2L, nothing; 2L, nothing ])
                  Expect.equal (fake.Group.Log.CommitIndex, fake.Group.Log.LastIndex) (3L, 3L) "and to the rest, when it is there"
              } ]

let tests = testList "Commit" [ median; ownTerm; staleTail ]
