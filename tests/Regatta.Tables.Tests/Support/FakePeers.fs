/// A real group on node 1 whose other members are fakes: their answers are set by the test.
module Regatta.Tables.Tests.FakePeers

open System
open System.Collections.Concurrent
open System.IO
open System.Threading
open System.Threading.Tasks
open DotNext.Net.Cluster.Consensus.Raft
open Microsoft.Extensions.Logging
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Transport
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Raft.DotNext
open Regatta.Tables
open Regatta.Tables.Disks
open Regatta.Tables.Groups
open Regatta.Tables.Histories
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupRuns

/// No timers run: the test starts elections explicitly, and a group only acts on messages.
let noTimerOptions =
    GroupOptions(
        Engine = DotNextEngine.Instance,
        ElectionTimeout = TimeSpan.FromHours 5.,
        MaxElectionTimeout = TimeSpan.FromHours 7.,
        HeartbeatInterval = TimeSpan.FromMinutes 5.,
        VoteTimeout = TimeSpan.FromMinutes 5.,
        AppendTimeout = TimeSpan.FromMinutes 5.,
        LeaderWaitTimeout = TimeSpan.FromMinutes 5.,
        ReadBarrierTimeout = TimeSpan.FromMinutes 5.,
        FlushThresholdBytes = 1L
    )

/// The answers of a fake member.
[<NoEquality; NoComparison>]
type FakePeer = { Vote: VoteRequest -> Task<bool>; Append: AppendRequest -> Task<AppendReply> }

let hangs<'a> : Task<'a> = TaskCompletionSource<'a>().Task
let unavailable<'a> (node: int64) : Task<'a> = Task.FromException<'a>(PeerUnavailableException(node, true, "a test plays it dead"))

let lastIndex (request: AppendRequest) = request.PreviousIndex + int64 request.Entries.Length

/// "I have it all", in the words of a member of the leader's term.
let acceptAll (request: AppendRequest) =
    Task.FromResult(AppendReply(request.Term, HeartbeatResult.ReplicatedWithLeaderTerm, lastIndex request))

let acceptingPeer = { Vote = (fun _ -> Task.FromResult true); Append = acceptAll }

/// Node 1 of so many. A test reads what it told the others, and changes their parts while it runs.
type GroupWithFakePeers(directory: string, count: int, options: GroupOptions, loggers: ILoggerFactory) =
    let failStop = new FailStop()
    let gate = WriteGate()
    let log = openStore (Path.Combine(directory, "log")) failStop (Some gate)
    let fakePeers = ConcurrentDictionary<int64, FakePeer>()
    let disk = Disk()
    let notices = ConcurrentDictionary<int64, TaskCompletionSource<byte array>>()

    let compared = ConcurrentQueue<int64>()
    let snapshotRequests = Channels.Channel.CreateUnbounded<SnapshotCatchUpRequest>()
    let connection = obj ()
    let mutable leaderApplied = 0L

    let noticeOf node =
        notices.GetOrAdd(node, (fun _ -> TaskCompletionSource<byte array>(TaskCreationOptions.RunContinuationsAsynchronously)))

    let call (node: int64) (method: PeerMethod) (request: ReadOnlyMemory<byte>) : Task<byte array> =
        task {
            match method with
            | PeerMethod.Vote
            | PeerMethod.PreVote ->
                let vote = RaftMessages.DecodeVote request
                let! granted = fakePeers[node].Vote vote
                let yes = if method = PeerMethod.Vote then 1L else int64 PreVoteResult.Accepted
                let no = if method = PeerMethod.Vote then 0L else int64 PreVoteResult.RejectedByFollower
                return RaftMessages.EncodeVoteReply(vote.Term - 1L, (if granted then yes else no))
            | PeerMethod.Append ->
                let! reply = fakePeers[node].Append(RaftMessages.DecodeAppend request)
                return RaftMessages.Encode &reply
            | PeerMethod.Commits ->
                (noticeOf node).TrySetResult(request.ToArray()) |> ignore
                return [||]
            | PeerMethod.ReadIndex ->
                return
                    PeerMessageCodec.EncodeOutcome(
                        GroupFailure.None,
                        null,
                        ReadOnlySpan(PeerMessageCodec.EncodeNumbers(ReadOnlySpan [| leaderApplied; 1L |]))
                    )
            | PeerMethod.Compare ->
                compared.Enqueue (HistoryPoint.Decode request).Index
                return HistoryPoint.EncodeVerdict HistoryVerdict.Matches
            | _ -> return raise (PeerUnavailableException(node, false, "a puppet does not do that"))
        }

    let peer node =
        { new IPeer with
            member _.NodeId = node
            member _.IsConnected = true
            member _.Connection = connection
            member _.TimeSinceLastMessage = TimeSpan.Zero

            member _.CallAsync(_, method, request, token) =
                task {
                    // As over a network: not on the caller's thread, and with a copy.
                    do! Task.Yield()
                    let! reply = (call node method (ReadOnlyMemory(request.ToArray()))).WaitAsync token
                    return ReadOnlyMemory reply
                } }

    let context =
        GroupContext(
            1L,
            SiteMembers(1L, [ 1L .. int64 count ], peer),
            log,
            Path.Combine(directory, "scratch"),
            failStop,
            DiskSpaceMonitor(0L, (fun () -> Int64.MaxValue)),
            options,
            loggers,
            TimeProvider.System,
            RequestSnapshot = Action<SnapshotCatchUpRequest>(snapshotRequests.Writer.TryWrite >> ignore)
        )

    let mutable group: TableGroup option = None

    do
        for node in 2L .. int64 count do
            fakePeers[node] <- acceptingPeer

    new(directory, count, options) = new GroupWithFakePeers(directory, count, options, NullLoggerFactory.Instance)
    member _.SetPeer(node: int64, role: FakePeer) = fakePeers[node] <- role
    member _.Group = group.Value
    /// Applied indexes that the group has compared with a leader's history.
    member _.ComparedIndexes = List.ofSeq compared

    member _.LeaderApplied
        with set value = leaderApplied <- value

    member _.Gate = gate
    /// The group's requests for a snapshot. Nobody fetches one.
    member _.SnapshotRequests = snapshotRequests.Reader

    /// What a node was told of commits first.
    member _.FirstCommitNotice(node: int64) = (noticeOf node).Task

    /// The log before the group starts: entries of one term.
    member _.SeedLog(term: int64, payloads: byte array list) =
        task {
            let entries = EntryLog(log, 7L)
            entries.Open(nothingApplied)

            let! _ =
                entries
                    .SetTermAsync(fun hardState -> HardState(term, hardState.Vote, hardState.SnapshotIndex, hardState.SnapshotTerm))
                    .AsTask()

            let records = [| for payload in payloads -> LogRecord.Create(term, false, ReadOnlySpan payload) |]
            do! entries.ReserveUnsyncedBytesAsync(records |> Array.sumBy _.LongLength, CancellationToken.None).AsTask()
            do! entries.AppendFromLeader(ReadOnlySpan records, entries.LastIndex + 1L)
        }

    member _.Start() =
        task {
            let! started =
                awaitResult (TableGroup.StartAsync(GroupSpec(7L, "table", incarnation), context, new MemoryState(disk), false))

            group <- Some started
        }

    /// A call of another node.
    member fake.Receive(from: int64, method: PeerMethod, request: byte array) =
        awaitResult (fake.Group.RpcHandler.HandleAsync(from, method, ReadOnlyMemory request, CancellationToken.None).AsTask())

    /// Stands for election now, until it leads: its first entry is committed then.
    member fake.BecomeLeader() =
        task {
            let mutable leads = false

            while not leads do
                let! reply = fake.Receive(2L, PeerMethod.Campaign, [||])
                leads <- PeerMessageCodec.DecodeNumber reply = 1L
        }

    /// A leader's message to it.
    member fake.Append(from: int64, term: int64, previous: int64 * int64, commit: int64, entries: (int64 * byte array) list) =
        task {
            let sent = [| for term, payload in entries -> Entry(term, payload) |]
            let index, previousTerm = previous
            let request = RaftMessages.EncodeAppend<Entry, Entry array>(term, sent, index, previousTerm, commit)
            let! reply = fake.Receive(from, PeerMethod.Append, request)
            return RaftMessages.DecodeAppendReply reply
        }

    /// Completes when the group has applied an entry.
    member _.WaitForApplied(index: int64) : Task =
        task {
            while group.Value.Status.Applied.Index < index do
                do! Task.Delay 5
        }

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    match group with
                    | Some started ->
                        failStop.Trigger "the test is over"
                        started.Abort "the test is over"
                        do! await (started.DisposeAsync().AsTask())
                    | None -> ()

                    log.Dispose()
                    failStop.Dispose()
                }
                :> Task
            )
