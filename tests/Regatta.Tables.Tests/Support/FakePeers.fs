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
let untimed =
    GroupOptions(
        Engine = DotNextEngine.Instance,
        ElectionTimeout = TimeSpan.FromHours 5.,
        MaxElectionTimeout = TimeSpan.FromHours 7.,
        HeartbeatInterval = TimeSpan.FromMinutes 5.,
        VoteTimeout = TimeSpan.FromMinutes 5.,
        AppendTimeout = TimeSpan.FromMinutes 5.,
        LeaderTimeout = TimeSpan.FromMinutes 5.,
        BarrierTimeout = TimeSpan.FromMinutes 5.,
        FlushBytes = 1L
    )

/// The answers of a fake member.
[<NoEquality; NoComparison>]
type FakePeer = { Vote: VoteRequest -> Task<bool>; Append: AppendRequest -> Task<AppendReply> }

let hangs<'a> : Task<'a> = TaskCompletionSource<'a>().Task
let gone<'a> (node: int64) : Task<'a> = Task.FromException<'a>(PeerUnavailableException(node, true, "a test plays it dead"))

let last (request: AppendRequest) = request.PreviousIndex + int64 request.Entries.Length

/// "I have it all", in the words of a member of the leader's term.
let accepts (request: AppendRequest) = Task.FromResult(AppendReply(request.Term, HeartbeatResult.ReplicatedWithLeaderTerm, last request))

let willing = { Vote = (fun _ -> Task.FromResult true); Append = accepts }

/// Node 1 of so many. A test reads what it told the others, and changes their parts while it runs.
type GroupWithFakePeers(directory: string, count: int, options: GroupOptions, loggers: ILoggerFactory) =
    let failStop = new FailStop()
    let gate = WriteGate()
    let log = openStore (Path.Combine(directory, "log")) failStop (Some gate)
    let roles = ConcurrentDictionary<int64, FakePeer>()
    let disk = Disk()
    let notices = ConcurrentDictionary<int64, TaskCompletionSource<byte array>>()

    let compared = ConcurrentQueue<int64>()
    let needs = Channels.Channel.CreateUnbounded<SnapshotNeed>()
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
                let! granted = roles[node].Vote vote
                let yes = if method = PeerMethod.Vote then 1L else int64 PreVoteResult.Accepted
                let no = if method = PeerMethod.Vote then 0L else int64 PreVoteResult.RejectedByFollower
                return RaftMessages.EncodeVoteReply(vote.Term - 1L, (if granted then yes else no))
            | PeerMethod.Append ->
                let! reply = roles[node].Append(RaftMessages.DecodeAppend request)
                return RaftMessages.Encode &reply
            | PeerMethod.Commits ->
                (noticeOf node).TrySetResult(request.ToArray()) |> ignore
                return [||]
            | PeerMethod.ReadIndex ->
                return
                    PeerMessages.EncodeOutcome(
                        GroupFailure.None,
                        null,
                        ReadOnlySpan(PeerMessages.Numbers(ReadOnlySpan [| leaderApplied; 1L |]))
                    )
            | PeerMethod.Compare ->
                compared.Enqueue (HistoryPoint.Decode request).Index
                return HistoryPoint.EncodeVerdict HistoryVerdict.Same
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
            NeedSnapshot = Action<SnapshotNeed>(needs.Writer.TryWrite >> ignore)
        )

    let mutable group: TableGroup option = None

    do
        for node in 2L .. int64 count do
            roles[node] <- willing

    new(directory, count, options) = new GroupWithFakePeers(directory, count, options, NullLoggerFactory.Instance)
    member _.Plays(node: int64, role: FakePeer) = roles[node] <- role
    member _.Group = group.Value
    /// Applied indexes that the group has compared with a leader's history.
    member _.Compared = List.ofSeq compared

    member _.LeaderApplied
        with set value = leaderApplied <- value

    member _.Gate = gate
    /// The group's requests for a snapshot. Nobody fetches one.
    member _.Needs = needs.Reader

    /// What a node was told of commits first.
    member _.ToldOf(node: int64) = (noticeOf node).Task

    /// The log before the group starts: entries of one term.
    member _.Wrote(term: int64, payloads: byte array list) =
        task {
            let entries = EntryLog(log, 7L)
            entries.Open(nothingApplied)
            let! _ = entries.SetTermAsync(fun hard -> HardState(term, hard.Vote, hard.SnapshotIndex, hard.SnapshotTerm)).AsTask()
            let records = [| for payload in payloads -> LogRecord.New(term, false, ReadOnlySpan payload) |]
            do! entries.ReserveAsync(records |> Array.sumBy _.LongLength, CancellationToken.None).AsTask()
            do! entries.AppendFromLeader(ReadOnlySpan records, entries.Last + 1L)
        }

    member _.Start() =
        task {
            let! started = soonResult (TableGroup.StartAsync(GroupSpec(7L, "table", incarnation), context, new MemoryState(disk), false))
            group <- Some started
        }

    /// A call of another node.
    member fake.Hears(from: int64, method: PeerMethod, request: byte array) =
        soonResult (fake.Group.Endpoint.HandleAsync(from, method, ReadOnlyMemory request, CancellationToken.None).AsTask())

    /// Stands for election now, until it leads: its first entry is committed then.
    member fake.Leads() =
        task {
            let mutable leads = false

            while not leads do
                let! reply = fake.Hears(2L, PeerMethod.Campaign, [||])
                leads <- PeerMessages.DecodeNumber reply = 1L
        }

    /// A leader's message to it.
    member fake.Append(from: int64, term: int64, previous: int64 * int64, commit: int64, entries: (int64 * byte array) list) =
        task {
            let sent = [| for term, payload in entries -> Entry(term, payload) |]
            let index, previousTerm = previous
            let request = RaftMessages.EncodeAppend<Entry, Entry array>(term, sent, index, previousTerm, commit)
            let! reply = fake.Hears(from, PeerMethod.Append, request)
            return RaftMessages.DecodeAppendReply reply
        }

    /// Completes when the group has applied an entry.
    member _.Applied(index: int64) : Task =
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
                        do! soon (started.DisposeAsync().AsTask())
                    | None -> ()

                    log.Dispose()
                    failStop.Dispose()
                }
                :> Task
            )
