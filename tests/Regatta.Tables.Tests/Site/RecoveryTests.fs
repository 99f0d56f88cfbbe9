/// Tests of the recovery of a node with a new disk.
module Regatta.Tables.Tests.RecoveryTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Transport
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Tables
open Regatta.Tables.Site
open Regatta.Tables.Snapshots
open Regatta.Storage.DataDirectory
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.SnapshotFixtures

let private term = 5L
let private history = Guid "6f1b2a9e-0c5d-4b1e-9d37-51f0c2a4b8e6"

/// Node 1 is leader in that term. After each leadership check one more entry is committed by the same broadcast, in which the former disk's
/// acknowledgement may still count.
let private others (fetched: TaskCompletionSource<int64>) =
    let mutable confirmed = 0L

    let answer id method (request: ReadOnlyMemory<byte>) : byte array =
        match method with
        | PeerMethod.Site -> GroupRecovery.EncodeTermReply(Nullable term).ToArray()
        | PeerMethod.ReadIndex when id = 1L ->
            let index = Interlocked.Increment &confirmed - 1L

            PeerMessageCodec.EncodeOutcome(
                GroupFailure.None,
                null,
                ReadOnlySpan(PeerMessageCodec.EncodeNumbers(ReadOnlySpan [| index; term |]))
            )
        | PeerMethod.ReadIndex -> PeerMessageCodec.EncodeOutcome(GroupFailure.NoLeader, "another one leads", ReadOnlySpan())
        | PeerMethod.SnapshotOpen ->
            fetched.TrySetResult (SnapshotOpenRequest.Decode request.Span).MinIndex |> ignore
            raise (PeerCallException "that is all that the test wants to know")
        | other -> failtest $"{other} is not expected"

    fun id ->
        { new IPeer with
            member _.NodeId = id
            member _.IsConnected = true
            member _.Connection = null
            member _.TimeSinceLastMessage = TimeSpan.Zero
            member _.CallAsync(_, method, request, _) = task { return ReadOnlyMemory(answer id method request) } }

let private recovery (directory: NodeDirectory) log members =
    GroupRecovery(
        directory,
        log,
        members,
        GroupOptions(),
        StartupStatus(),
        (fun _ _ -> Task.CompletedTask),
        TimeProvider.System,
        NullLoggerFactory.Instance
    )

/// Node 3 is leader in the term before that of its newest entries until someone asks for its state: then it has lost an election, and won the next one.
type private ReelectedPeer(node: SourceNode) =
    let state = DirectPeer(node, 1L)
    let mutable leaderId = 2L

    member private _.Handle(group, method, request, token) =
        task {
            match method with
            | PeerMethod.Site when MembersRequest.IsMembersRequest request ->
                return MembersRequest.EncodeReply(request, null, Int64.MaxValue)
            | PeerMethod.Site -> return GroupRecovery.EncodeTermReply(Nullable leaderId)
            | PeerMethod.ReadIndex ->
                let answer = PeerMessageCodec.EncodeNumbers(ReadOnlySpan [| 0L; leaderId |])
                return ReadOnlyMemory(PeerMessageCodec.EncodeOutcome(GroupFailure.None, null, ReadOnlySpan answer))
            | _ ->
                if method = PeerMethod.SnapshotOpen then leaderId <- 3L
                return! (state :> IPeer).CallAsync(group, method, request, token)
        }

    interface IPeer with
        member _.NodeId = 3L
        member _.IsConnected = true
        member _.Connection = null
        member _.TimeSinceLastMessage = TimeSpan.Zero
        member peer.CallAsync(group, method, request, token) = peer.Handle(group, method, request, token)

let private laterTerm =
    taskCase "does not take a state that has entries of a later term than its leader's, because the lost disk may have voted in that term"
    <| fun () ->
        task {
            use path = new TempDirectory()
            use failStop = new FailStop()
            use sourceNode = new SourceNode(Seed.current)
            use directory = NodeDirectory.Open(path.PathOf "node", NodeRole.Leader, 1L, Nullable NodeGroups.history)
            use log = openStore (path.PathOf "log") failStop None
            let peer = ReelectedPeer sourceNode
            let recovery = recovery directory log (SiteMembers(1L, [ 1L; 3L ], (fun _ -> peer)))
            let spec = GroupSpec(SnapshotFixtures.group, "table", SnapshotFixtures.incarnation)
            do! await (recovery.RunAsync(spec, (fun () -> false), CancellationToken.None))
            let hardState = log.ReadHardState SnapshotFixtures.group
            Expect.equal (hardState.Value.Term, hardState.Value.Vote) (3L, 3L) "it counts as a voter of the leader that it has the state of"
        }

let tests =
    testList
        "A node with a new disk"
        [ taskCase "must fetch everything that was committed until its leader was confirmed, not only earlier entries"
          <| fun () ->
              task {
                  use path = new TempDirectory()
                  use failStop = new FailStop()
                  use directory = NodeDirectory.Open(path.PathOf "node", NodeRole.Leader, 3L, Nullable history)
                  use log = openStore (path.PathOf "log") failStop None
                  let fetched = TaskCompletionSource<int64>(TaskCreationOptions.RunContinuationsAsynchronously)
                  let members = SiteMembers(3L, [ 1L; 2L; 3L ], others fetched)

                  let recovery = recovery directory log members
                  use cancellation = new CancellationTokenSource()

                  let recovering =
                      recovery.RunAsync(
                          GroupSpec(7L, "table", Regatta.Core.Incarnation(history, 7L)),
                          (fun () -> false),
                          cancellation.Token
                      )

                  let! minIndex = awaitResult fetched.Task
                  do! cancellation.CancelAsync()
                  do! recovering.ContinueWith(ignore<Task>, TaskScheduler.Default)
                  Expect.equal minIndex 1L "the least index: what the first confirmation committed is in it"
              }
          laterTerm ]
