/// Tests of single messages with extreme terms.
module Regatta.Tables.Tests.TermTests

open System
open System.Threading
open System.Threading.Tasks
open DotNext.Net.Cluster.Consensus.Raft
open Expecto
open Regatta.Transport
open Regatta.RaftLog
open Regatta.Raft.DotNext
open Regatta.Tables.Groups
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.FakePeers
open Regatta.Tables.Tests.InMemorySite

let private group = 7L

/// No number of elections gets a group there.
let private unreachableTerm = 1L <<< 40

/// The vote request of a candidate with an empty log: it gets no votes, but all members learn its term.
let private vote term =
    let question = VoteRequest(term, 0L, 0L, true)
    RaftMessages.Encode &question

/// A candidate's question that comes from another member.
let private requestVote (site: Site) from target term =
    task {
        try
            let! _ =
                awaitResult (site.Network.Call(from, target, group, PeerMethod.Vote, ReadOnlyMemory(vote term), CancellationToken.None))

            ()
        with :? PeerCallException ->
            // It may say that there is no such term.
            ()
    }

/// Completes when a write is acknowledged, with the leader.
let private waitForWrite (site: Site) among key =
    let rec go () =
        task {
            let! leader = site.WaitForLeader(group, among)
            let! outcome = propose (site.Node(leader).Group group) key "1"

            if outcome.Failure = GroupFailure.None then return leader else return! go ()
        }

    awaitResult (go ())

let rec private waitForTerm (group: TableGroup) term : Task =
    task {
        if group.Term < term then
            do! Task.Delay 5
            do! waitForTerm group term
    }

/// Every node is asked for its vote in that term.
let private survives term =
    task {
        use directory = new TempDirectory()
        use site = new Site(directory.Path, 3, [ group ], fastDotNextOptions)
        do! site.Start()
        let! leader = waitForWrite site site.Ids "before"

        for target in site.Ids do
            do! requestVote site (target % 3L + 1L) target term

        let! _ = waitForWrite site site.Ids "after"
        Expect.isLessThan (site.Node(leader).Group group).Term unreachableTerm "the term"
    }

let tests =
    testList
        "Terms"
        [ taskCase "a vote request with the maximum number does not prevent a leader" (fun () -> survives Int64.MaxValue)
          taskCase "a vote request with the maximum term does not prevent a leader" (fun () -> survives (1L <<< 62))

          taskCase "a node that missed millions of elections can join"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ group ], fastDotNextOptions)
                  do! site.Start()
                  let! _ = waitForWrite site site.Ids "before"
                  do! site.StopNode 3L
                  let! leader = site.WaitForLeader(group, [ 1L; 2L ])

                  for _ in 1..5 do
                      let term = (site.Node(leader).Group group).Term
                      do! requestVote site (3L - leader) leader (term + 1_000_000L)

                  let! leader = waitForWrite site [ 1L; 2L ] "meanwhile"
                  Expect.isGreaterThan (site.Node(leader).Group group).Term 5_000_000L "the others' term"
                  let revision = (site.Node(leader).Group group).Reader.Revision
                  let! restarted = site.StartNode 3L
                  do! await ((restarted.Group group).WaitForRevisionAsync(revision, CancellationToken.None).AsTask())
                  let! _ = site.WaitForLeader(group, site.Ids)
                  ()
              }

          taskCase "the node with the longest log is elected, although the other one has a later term"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ group ], fastDotNextOptions)
                  do! site.Start()
                  let! _ = waitForWrite site site.Ids "before"
                  do! site.StopNode 3L
                  let! leader = waitForWrite site [ 1L; 2L ] "without node 3"
                  let term = (site.Node(leader).Group group).Term
                  do! site.StopNode 1L
                  do! site.StopNode 2L
                  let! _ = site.StartNode 3L
                  // Elections without a winner.
                  do! requestVote site 2L 3L (term + 5L)
                  let! _ = site.StartNode 1L
                  let! leader = site.WaitForLeader(group, [ 1L; 3L ])
                  Expect.equal leader 1L "the leader"
                  Expect.isGreaterThan (site.Node(leader).Group group).Term (term + 5L) "its term"
              }

          taskCase "a slow follower with a later term deposes its leader"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, fastDotNextOptions)
                  do! fake.Start()
                  do! fake.BecomeLeader()
                  let later = fake.Group.Term + 5L
                  let written = TaskCompletionSource()
                  let refusals = ref 0

                  let slow =
                      { acceptingPeer with
                          Append =
                              fun request ->
                                  task {
                                      do! written.Task
                                      refusals.Value <- refusals.Value + 1
                                      return AppendReply(later, HeartbeatResult.Rejected, lastIndex request)
                                  } }

                  fake.SetPeer(3L, slow)
                  let! _ = put fake.Group "key" "1"
                  written.SetResult()
                  do! await (waitForTerm fake.Group later)
                  // Otherwise the leader hears of it only when the others happen to answer later.
                  Expect.isLessThan refusals.Value 10 "answers with the later term"
              }

          taskCase "an answer with the maximum term does not depose a leader"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.Path, 3, fastDotNextOptions)
                  do! fake.Start()
                  do! fake.BecomeLeader()

                  let farAhead =
                      { acceptingPeer with
                          Append = fun request -> Task.FromResult(AppendReply(1L <<< 62, HeartbeatResult.Rejected, lastIndex request)) }

                  let before = fake.Group.Term
                  // A leader goes by the first answer of a majority.
                  fake.SetPeer(2L, farAhead)
                  fake.SetPeer(3L, farAhead)
                  let late = propose fake.Group "late" "1"

                  while fake.Group.Term = before do
                      do! Task.Delay 5

                  fake.SetPeer(2L, acceptingPeer)
                  fake.SetPeer(3L, acceptingPeer)
                  do! fake.BecomeLeader()
                  let! _ = put fake.Group "after" "1"
                  do! awaitCompletion late
                  Expect.isLessThan fake.Group.Term unreachableTerm "the term"
              } ]
