/// Tests of writes that were forwarded to a deposed leader.
module Regatta.Tables.Tests.ForwardedWriteTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Transport
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.FakePeers
open Regatta.Tables.Tests.InMemorySite
open Regatta.Tables.Tests.InMemoryNetwork

let private deposed =
    taskCase "sent to a leader that is deposed have an unknown outcome, and are not sent again or applied twice"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use site = new Site(directory.Path, 3, [ 7L ], fastOptionsWith (TimeSpan.FromSeconds 60.))
            do! site.Start()
            let! leader = site.WaitForLeader(7L, site.Ids)
            let others = List.except [ leader ] site.Ids
            let! _ = put (site.Node(leader).Group 7L) "before" "1"
            let reached = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
            let mutable proposals = 0

            // Writes still come to the leader; nothing that it says as one arrives anywhere.
            site.Network.Decide <-
                fun from target method ->
                    if method = PeerMethod.Propose then
                        if target = leader && Interlocked.Increment &proposals = 1 then reached.TrySetResult() |> ignore

                        Delivered
                    elif from = leader || target = leader then
                        Lost
                    else
                        Delivered

            let from = site.Node(others.Head).Group 7L

            let write = from.ProposeAsync(PutCommand(bytes "key", bytes "value", false), CancellationToken.None).AsTask()

            do! await reached.Task
            let! next = site.WaitForLeader(7L, others)
            let! revision = put (site.Node(next).Group 7L) "after" "2"
            site.Network.Decide <- fun _ _ _ -> Delivered
            let! outcome = awaitResult write
            let! confirmed = barrier from
            Expect.isTrue confirmed.Succeeded "reads go on"

            match outcome.Result, outcome.Failure, get from "key" with
            | null, GroupFailure.Unknown, None -> Expect.equal revision 2L "another write has its place"
            | null, failure, found -> failtestf "%O, and the table has %A" failure found
            | result, _, found ->
                // It came when the other leader was there already, and was passed on to that one.
                Expect.equal found (Some("value", result.Revision)) "applied once"

            for node in site.Nodes do
                let group = node.Group 7L
                let! caughtUp = barrier group
                Expect.isTrue caughtUp.Succeeded "everywhere"
                Expect.equal group.Status.Applied (from.Status.Applied) "the same state"
        }

let private held =
    taskCase "that wait for a transfer of the leadership go on when a third node is elected"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            // No time limit ends the transfer.
            let options = fastOptionsWithCampaign (TimeSpan.FromHours 1.) ConsensusEngine.Raft (TimeSpan.FromSeconds 60.)
            use site = new Site(directory.Path, 3, [ 7L ], options)
            do! site.Start()
            let! leader = site.WaitForLeader(7L, site.Ids)
            let others = List.except [ leader ] site.Ids
            let target = others.Head
            let group = site.Node(leader).Group 7L

            let dropMessages (targets: int64 list) =
                site.Network.Decide <-
                    fun from receiver method ->
                        if method = PeerMethod.Frame && from = leader && List.contains receiver targets then Lost else Delivered

            // The target lacks an entry, so only the third node can follow the muted leader.
            dropMessages [ target ]
            let! _ = put group "before" "1"
            let transfer = group.TransferLeadershipAsync([| target |], CancellationToken.None)
            let write = put group "key" "value"
            dropMessages others
            let! _ = site.WaitForLeader(7L, others)
            dropMessages []
            let! revision = write
            do! await transfer
            Expect.equal (get group "key") (Some("value", revision)) "applied"
        }

let private refused =
    taskCase "that no leader accepts are refused with the reason"
    <| fun () ->
        task {
            use directory = new TempDirectory()

            let shortTimeouts =
                GroupOptions(
                    Engine = DotNextEngine.Instance,
                    ElectionTimeout = TimeSpan.FromMinutes 20.,
                    MaxElectionTimeout = TimeSpan.FromMinutes 30.,
                    HeartbeatInterval = TimeSpan.FromMinutes 5.,
                    LeaderWaitTimeout = TimeSpan.FromMilliseconds 1.
                )

            use fake = new GroupWithFakePeers(directory.Path, 3, shortTimeouts)
            do! fake.Start()

            let reason () =
                task {
                    let! outcome =
                        awaitResult (fake.Group.ProposeAsync(PutCommand(bytes "key", bytes "1", false), CancellationToken.None).AsTask())

                    Expect.equal outcome.Failure GroupFailure.NoLeader "refused"
                    return string outcome.Reason
                }

            let! unknown = reason ()
            Expect.stringEnds unknown "nothing was written, try again. No leader is known." "before any leader was heard of"
            let! _ = fake.Append(2L, 1L, (0L, 0L), 0L, [])
            let! currentReason = reason ()
            Expect.stringEnds currentReason "Node 2 is not reachable: a puppet does not do that" "what became of the last attempt"
        }

let private stopped =
    taskCase "that wait for a leader in a group that stops are returned, because a restarted group may take over"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
            do! fake.Start()
            let waiting = fake.Group.ProposeAsync(PutCommand(bytes "key", bytes "1", false), CancellationToken.None).AsTask()
            do! await (fake.Group.DisposeAsync().AsTask())
            let! outcome = awaitResult waiting
            Expect.equal outcome.Failure GroupFailure.Stopped "nothing happened: it can be asked of the next"
        }

let private reelected =
    taskCase "that wait for a transfer of the leadership go on when the same node is elected again"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            // No time limit ends the transfer.
            let options = fastOptionsWithCampaign (TimeSpan.FromHours 1.) ConsensusEngine.Raft (TimeSpan.FromSeconds 60.)
            use site = new Site(directory.Path, 3, [ 7L ], options)
            do! site.Start()
            let! leader = site.WaitForLeader(7L, site.Ids)
            let others = List.except [ leader ] site.Ids
            let target, third = others[0], others[1]
            let group = site.Node(leader).Group 7L

            let isolate (nodes: int64 list) =
                site.Network.Decide <-
                    fun from receiver method ->
                        if method = PeerMethod.Frame && (List.contains from nodes || List.contains receiver nodes) then Lost else Delivered

            let steppedDown () =
                task {
                    while group.LeaderNodeId <> 0L do
                        do! Task.Delay 10
                }

            // The target lacks an entry, so without the third node only the leader can be elected.
            isolate [ target ]
            let! _ = put group "before" "1"
            let transfer = group.TransferLeadershipAsync([| target |], CancellationToken.None)
            let write = propose group "key" "value"
            isolate others
            do! await (steppedDown ())
            isolate [ third ]
            do! await transfer
            let! outcome = write
            Expect.equal outcome.Failure GroupFailure.None "applied"
            Expect.equal group.LeaderNodeId leader "by the same node"
        }

let tests = testList "Forwarded writes" [ deposed; held; reelected; refused; stopped ]
