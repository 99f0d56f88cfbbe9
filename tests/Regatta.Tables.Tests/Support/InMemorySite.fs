/// The nodes of a site in this process: real consensus and logs, with tables and network in memory.
module Regatta.Tables.Tests.InMemorySite

open System
open System.Collections.Concurrent
open System.IO
open System.Threading
open System.Threading.Tasks
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Core
open Regatta.Transport
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Raft.DotNext
open Regatta.Tables
open Regatta.Tables.Disks
open Regatta.Tables.Groups
open Regatta.Testing
open Regatta.Testing.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupRuns
open Regatta.Tables.Tests.InMemoryNetwork
open Regatta.Tables.Tests.TraceLines

/// There are no real disks here, but all nodes share this process: a short pause must not cost a leader its leadership.
let fastOptionsWithCampaign (campaign: TimeSpan) engine (timeout: TimeSpan) =
    GroupOptions(
        Engine = engine,
        ElectionTimeout = TimeSpan.FromSeconds 1.5,
        MaxElectionTimeout = TimeSpan.FromSeconds 3.,
        HeartbeatInterval = TimeSpan.FromMilliseconds 60.,
        VoteTimeout = TimeSpan.FromMilliseconds 300.,
        AppendTimeout = TimeSpan.FromSeconds 2.,
        TransferCampaignTimeout = campaign,
        LeaderWaitTimeout = timeout,
        ReadBarrierTimeout = timeout
    )

let fastOptionsOn engine timeout = fastOptionsWithCampaign (GroupOptions().TransferCampaignTimeout) engine timeout

let fastOptionsWith timeout = fastOptionsOn ConsensusEngine.Raft timeout

let fastOptions = fastOptionsWith (TimeSpan.FromSeconds 10.)

/// For tests of what only DotNext's engine does.
let fastDotNextOptions = fastOptionsOn DotNextEngine.Instance (TimeSpan.FromSeconds 10.)

/// The data that a node keeps between runs.
type NodeDisk(directory: string) =
    let tables = ConcurrentDictionary<int64, Disk>()
    member _.Directory = directory
    member _.Table(group: int64) = tables.GetOrAdd(group, (fun _ -> Disk()))

/// Observers of the nodes.
[<NoEquality; NoComparison>]
type SiteObserver =
    {
        /// A group has started on a node.
        Started: int64 -> TableGroup -> unit
        /// A node has applied entries of a group up to here.
        Applied: int64 -> int64 -> AppliedState -> unit
        /// A node cannot be helped by entries.
        NeedsSnapshot: int64 -> SnapshotCatchUpRequest -> unit
    }

let noObserver =
    { Started = (fun _ _ -> ())
      Applied = (fun _ _ _ -> ())
      NeedsSnapshot = (fun _ _ -> ()) }

/// One run of a node.
type SiteNode
    (id: int64, ids: int64 list, disk: NodeDisk, network: InMemoryNetwork, options: GroupOptions, watch: SiteObserver, traces: TraceLines) =
    let failStop = new FailStop()
    let gate = WriteGate()
    let trace = traces.Of(id, ids.Length)
    let log = openStoreTraced trace smallLog (Path.Combine(disk.Directory, "log")) failStop (Some gate)
    let diskSpace = DiskSpaceMonitor(0L, (fun () -> Int64.MaxValue))
    let members = SiteMembers(id, ids, (fun target -> network.Peer(id, target)))
    let scratch = Path.Combine(disk.Directory, "scratch", Guid.NewGuid().ToString "N")

    let context =
        GroupContext(
            id,
            members,
            log,
            scratch,
            failStop,
            diskSpace,
            options,
            NullLoggerFactory.Instance,
            TimeProvider.System,
            RequestSnapshot = (fun need -> watch.NeedsSnapshot id need)
        )

    let groups = ConcurrentDictionary<int64, TableGroup>()

    let stopHeartbeats = new CancellationTokenSource()

    let heartbeat () =
        task {
            use timer = new PeriodicTimer(options.HeartbeatInterval)

            try
                while! timer.WaitForNextTickAsync(stopHeartbeats.Token) do
                    context.Consensus.Tick()
            with :? OperationCanceledException ->
                ()
        }

    let heartbeatLoop = heartbeat ()

    do
        failStop.FailureToken.Register(fun () ->
            for group in groups.Values do
                group.Abort(string failStop.Cause))
        |> ignore

    member _.Id = id
    member _.Gate = gate
    member _.FailStop = failStop
    member _.Group(group: int64) = groups[group]
    member _.Groups = groups.Values

    member node.Start(group: int64) =
        task {
            let state = new MemoryState(disk.Table group, OnWritten = watch.Applied id group)
            let! started = awaitResult (TableGroup.StartAsync(GroupSpec(group, $"table{group}", incarnation), context, state, false))
            // First: from then on others reach it.
            watch.Started id started
            groups[group] <- started
            network.Attach(id, node)
            return started
        }

    member _.TryGroup(group: int64) =
        match groups.TryGetValue group with
        | true, found -> Some found
        | _ -> None

    /// Replaces the group's state with a fetched snapshot, and resets its log.
    member node.Install(group: int64, state: Regatta.Testing.Tables.MemoryState) =
        task {
            match groups.TryRemove group with
            | true, stopped ->
                do! await (stopped.DisposeAsync().AsTask())
                let applied = appliedOf state
                let entries = EntryLog(log, group)
                entries.OpenForSnapshotInstall()
                let next = SnapshotMetadata(Nullable(), applied.Index, applied.Term)
                do! entries.InstallSnapshotAsync &next
                (disk.Table group).State <- state
                let! _ = node.Start group
                ()
            | _ -> ()
        }

    /// The network no longer knows the node, its log takes nothing more, what was not flushed of its tables is gone.
    member _.Crash() =
        network.Detach id
        stopHeartbeats.Cancel()
        failStop.Trigger "a test crashes the node"

    interface IPeerHandler with
        member node.HandleAsync(from, group, method, request, token) =
            match groups.TryGetValue group with
            | true, found -> found.RpcHandler.HandleAsync(from, method, request, token)
            | _ when method = PeerMethod.Frame ->
                context.Consensus.Receive(from, method, request)
                ValueTask<ReadOnlyMemory<byte>>()
            | _ when method = PeerMethod.Commits || method = PeerMethod.Heartbeats ->
                context.Consensus.HandleAsync(from, method, request, token)
            | _ -> ValueTask<ReadOnlyMemory<byte>>(Task.FromException<ReadOnlyMemory<byte>>(IOException "the group is not here"))

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    network.Detach id
                    stopHeartbeats.Cancel()
                    do! heartbeatLoop
                    gate.Open()
                    do! await (Task.WhenAll [| for group in groups.Values -> group.DisposeAsync().AsTask() |])
                    log.Dispose()
                    trace.Dispose()
                    failStop.Dispose()
                }
                :> Task
            )

/// A site of so many nodes, each on a directory of its own, with the same groups on all of them. At its end all that its nodes did is held against the specification.
type Site(directory: string, count: int, groups: int64 list, options: GroupOptions, watch: SiteObserver) =
    let ids = [ for number in 1..count -> int64 number ]
    let network = InMemoryNetwork()
    let disks = dict [ for id in ids -> id, NodeDisk(Path.Combine(directory, $"node-{id}")) ]
    let nodes = ConcurrentDictionary<int64, SiteNode>()
    let traces = TraceLines()

    new(directory, count, groups, options) = new Site(directory, count, groups, options, noObserver)
    new(directory, count) = new Site(directory, count, [ 7L ], fastOptions)
    member _.Ids = ids
    member _.Network = network

    /// What the nodes have written down so far.
    member _.Events = traces.Events

    member _.Nodes =
        [ for id in ids do
              if nodes.ContainsKey id then nodes[id] ]

    member _.Node(id: int64) = nodes[id]

    member _.TryNode(id: int64) =
        match nodes.TryGetValue id with
        | true, node -> Some node
        | _ -> None

    member _.Disk(id: int64) = disks[id]

    member _.StartNode(id: int64) =
        task {
            let node = new SiteNode(id, ids, disks[id], network, options, watch, traces)
            nodes[id] <- node

            for group in groups do
                let! _ = node.Start group
                ()

            return node
        }

    member site.Start() =
        task {
            let! _ = Task.WhenAll [| for id in ids -> site.StartNode id |]
            ()
        }

    member _.StopNode(id: int64) =
        task {
            match nodes.TryRemove id with
            | true, node -> do! (node :> IAsyncDisposable).DisposeAsync()
            | _ -> ()
        }

    member site.Crash(id: int64) =
        task {
            nodes[id].Crash()
            do! site.StopNode id
        }

    /// Waits until one of these nodes leads the group, as all of them see it.
    member site.WaitForLeader(group: int64, among: int64 list) =
        // While a snapshot is installed, the group is unavailable.
        let leaderOf (id: int64) =
            match site.TryNode id |> Option.bind _.TryGroup(group) with
            | Some found -> found.LeaderNodeId
            | None -> 0L

        let rec poll () =
            task {
                let seen = among |> List.map leaderOf |> List.distinct

                match seen with
                | [ leader ] when List.contains leader among -> return leader
                | _ ->
                    do! Task.Delay(10)
                    return! poll ()
            }

        awaitResult (poll ())

    interface IAsyncDisposable with
        member site.DisposeAsync() =
            ValueTask(
                task {
                    do!
                        AsyncDisposal.checkAsync (fun () ->
                            task {
                                for id in ids do
                                    do! site.StopNode id
                            })

                    AsyncDisposal.check (fun () -> Traces.verify traces.Events |> ignore)
                }
                :> Task
            )
