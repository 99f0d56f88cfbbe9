/// Tests of the duration of elections with an unresponsive member.
module Regatta.Tables.Tests.ElectionTests

open System
open System.Threading
open System.Threading.Tasks
open DotNext.Net.Cluster
open DotNext.Net.Cluster.Consensus.Raft
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Transport
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.FakePeers

/// A member that answers nothing, and of which nothing was heard for so long.
let private silentMember (silence: TimeSpan) (time: TimeProvider) =
    let peer =
        { new IPeer with
            member _.NodeId = 3L
            member _.IsConnected = true
            member _.Connection = null
            member _.TimeSinceLastMessage = silence
            member _.CallAsync(_, _, _, token) = never token }

    let options = GroupOptions()
    let noMember = Func<GroupMemberProxy | null>(fun () -> null)

    let context =
        MemberContext(Unchecked.defaultof<DotNextLogAdapter>, 3, noMember, (fun () -> false), (fun () -> ()), options, time)

    new GroupMemberProxy(7L, 3L, peer, context) :> IRaftClusterMember, options

let private preVote (target: IRaftClusterMember) = target.PreVoteAsync(1L, 1L, 1L, CancellationToken.None)

let tests =
    testList
        "Elections"
        [ taskCase "a member without a leader for the minimum election timeout votes, even if its own timeout is longer"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  let longTimeouts =
                      GroupOptions(
                          Engine = DotNextEngine.Instance,
                          ElectionTimeout = TimeSpan.FromMilliseconds 100.,
                          MaxElectionTimeout = TimeSpan.FromMinutes 1.,
                          HeartbeatInterval = TimeSpan.FromMilliseconds 20.
                      )

                  use fake = new GroupWithFakePeers(directory.Path, 3, longTimeouts)
                  let denyingPeer = { acceptingPeer with Vote = (fun _ -> Task.FromResult false) }
                  fake.SetPeer(2L, denyingPeer)
                  fake.SetPeer(3L, denyingPeer)
                  do! fake.Start()
                  let! _ = fake.Append(3L, 1L, (0L, 0L), 0L, [])
                  let question = VoteRequest(2L, 5L, 1L, false)
                  let mutable granted = false

                  let preVoteLoop =
                      task {
                          while not granted do
                              let! reply = fake.Receive(2L, PeerMethod.PreVote, RaftMessages.Encode &question)
                              let struct (_, answer) = RaftMessages.DecodeVoteReply reply
                              granted <- answer = int64 PreVoteResult.Accepted
                      }

                  // Two of three members would have drawn more than that.
                  do! preVoteLoop.WaitAsync(TimeSpan.FromSeconds 20.)
                  let! reply = fake.Receive(2L, PeerMethod.Vote, RaftMessages.Encode &question)
                  let struct (_, vote) = RaftMessages.DecodeVoteReply reply
                  Expect.equal vote 1L "the vote itself, too"
              }

          taskCase "a candidate waits only one heartbeat interval for an unresponsive member"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let silent, options = silentMember (TimeSpan.FromSeconds 1.) time
                  let request = preVote silent
                  time.Advance options.HeartbeatInterval
                  let! failed = Task.WhenAny(request, Task.Delay(TimeSpan.FromMinutes 1., TimeProvider.System))
                  Expect.equal failed request "its time is over"
                  Expect.throwsT<MemberUnavailableException> (fun () -> request.GetAwaiter().GetResult() |> ignore) "it counts as not there"
              }

          taskCase "a candidate waits as long as a vote may take for a member that was active recently"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let slow, options = silentMember TimeSpan.Zero time
                  let request = preVote slow
                  time.Advance(options.VoteTimeout - TimeSpan.FromMilliseconds 1.)
                  Expect.isFalse request.IsCompleted "it may be about to sync its vote"
                  time.Advance(TimeSpan.FromMilliseconds 1.)
                  let! failed = Task.WhenAny(request, Task.Delay(TimeSpan.FromMinutes 1., TimeProvider.System))
                  Expect.equal failed request "its time is over"
                  Expect.throwsT<MemberUnavailableException> (fun () -> request.GetAwaiter().GetResult() |> ignore) "it counts as not there"
              } ]
