/// A site whose nodes change while it runs: in this process, with real databases, and connections over loopback.
module Regatta.Tables.Tests.ChangingSite

open System
open System.Collections.Concurrent
open System.Collections.Generic
open System.Collections.Immutable
open System.IO
open System.Reflection
open System.Threading
open System.Threading.Tasks
open Microsoft.Extensions.Logging.Abstractions
open Expecto
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.Tables
open Regatta.Tables.Hosting
open Regatta.Tables.Site
open Regatta.Storage.DataDirectory
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.InMemorySite
open Regatta.Tables.Tests.HostedSite
open Regatta.Tables.Tests.RemoteSite

/// Group 1 is the catalogue's, as in a node.
type ChangingSite(root: string, first: int64 list, ?leaderTimeout: TimeSpan) =
    let ports = Dictionary<int64, Ports>()
    let nodes = ConcurrentDictionary<int64, HostedNode>()
    let groups = ConcurrentDictionary<int64, unit>()
    let progress = ConcurrentDictionary<int64, StartupStatus>()

    let address id =
        if not (ports.ContainsKey id) then ports[id] <- Ports.Take()
        $"127.0.0.1:{ports[id].Raft}"

    let mutable checkCount = 0L
    let mutable isReady = true

    /// As the catalogue tells it to a node.
    let lastGroup (host: GroupHost) =
        Interlocked.Increment &checkCount |> ignore

        let isOpen (group: int64) =
            let isFound, _ = host.TryGet group
            isFound

        if isReady && Seq.forall isOpen groups.Keys then Nullable(Seq.max groups.Keys) else Nullable()

    /// False: as if a table could not be opened on the node that leads the catalogue, so that its group keeps its members.
    member _.IsReady
        with set value = isReady <- value

    /// Completes when leaders have looked twice more whether the catalogue's group can change its members.
    member _.WaitForMembershipChecks() =
        let before = Volatile.Read &checkCount
        pollUntil (fun () -> Volatile.Read &checkCount >= before + 2L)

    /// Completes when that node says at its start that it waits for this.
    member _.WaitForProgress(id: int64, what: string) = pollUntil (fun () -> progress[id].Status.Contains what)

    member _.Ids = List.sort (List.ofSeq nodes.Keys)
    member _.Address(id: int64) = address id
    member _.Host(id: int64) = nodes[id].Host
    member _.PathOf(id: int64) = Path.Combine(root, $"node-{id}")

    member _.Group(id: int64, group: int64) : ITableGroup =
        match nodes[id].Host.TryGet group with
        | true, found -> nonNull found
        | _ -> failwith $"group {group} does not run on node {id}"

    /// Keeps the thread of a node's log busy, as a slow sync does.
    member site.DelayLog(id: int64, time: TimeSpan) =
        let hidden (name: string) (owner: obj) =
            (nonNull (owner.GetType().GetProperty(name, BindingFlags.Instance ||| BindingFlags.NonPublic))).GetValue owner
            |> nonNull

        let group = (site.Host id).Membership |> hidden "Catalogue" |> hidden "Consensus" |> hidden "Group"
        (group :?> Regatta.Raft.Loop.LoopGroup).RunAsync(fun _ -> Thread.Sleep time)

    /// With these nodes in its configuration.
    member site.StartNode(id: int64, configuredIds: int64 list, joins: bool) =
        task {
            let directory = NodeDirectory.OpenOrCreate(site.PathOf id, NodeRole.Leader, id)

            if configuredIds = [ id ] && directory.Identity.State = NodeState.New then
                directory.BootstrapSingleNodeSite(Guid.NewGuid())

            let members = ImmutableDictionary.CreateRange [ for id in configuredIds -> KeyValuePair(id, address id) ]
            let found = if joins then null else Func<_, _>(fun (_: CancellationToken) -> Task.FromResult(Guid.NewGuid()))
            let others = SiteOptions(Name = "north", Members = members, ListenAddress = address id, GetHistoryId = found)

            progress[id] <- StartupStatus()

            let options =
                GroupHostOptions(
                    Progress = progress[id],
                    Log = smallLog,
                    Groups = fastOptionsOn ConsensusEngine.Raft (defaultArg leaderTimeout (TimeSpan.FromSeconds 20.)),
                    Site = others,
                    MaintenanceInterval = TimeSpan.FromMilliseconds 50.
                )

            let! host = awaitResult (GroupHost.OpenAsync(directory, options, NullLoggerFactory.Instance, TimeProvider.System))
            host.Membership.GetLastGroupId <- Func<_>(fun () -> lastGroup host)
            nodes[id] <- new HostedNode(directory, host)
        }

    member _.StartGroup(id: int64, group: int64) =
        awaitResult (nodes[id].Host.StartAsync(GroupSpec(group, $"table{group}", GroupRuns.incarnation), CancellationToken.None).AsTask())

    /// Opens all groups on a node, the catalogue's first.
    member site.Open(id: int64) =
        task {
            let! _ = site.StartGroup(id, 1L)

            let! _ =
                Task.WhenAll
                    [| for group in groups.Keys do
                           if group <> 1L then site.StartGroup(id, group) |]

            if nodes[id].Directory.Identity.State = NodeState.RecoveringLostDisk then nodes[id].Directory.CompleteRecovery()
        }

    /// A table is created, and all nodes that run open it.
    member site.Create(group: int64) =
        task {
            groups[group] <- ()
            let! _ = Task.WhenAll [| for id in nodes.Keys -> site.StartGroup(id, group) |]
            ()
        }

    /// Only in the catalogue: <see cref="Follow"/> opens it.
    member _.Announce(group: int64) = groups[group] <- ()

    member _.Groups = List.sort (List.ofSeq groups.Keys)

    /// Opens new tables on all nodes that have the catalogue, until it is told to end. Returns what is still being opened.
    member site.OpenNewTables(stopToken: CancellationToken) =
        task {
            let opening = ConcurrentDictionary<int64 * int64, unit>()
            let tasks = List<Task>()

            let openOne id group =
                task {
                    try
                        let! _ = site.StartGroup(id, group)
                        ()
                    with _ ->
                        // The node was just stopped.
                        ()

                    opening.TryRemove((id, group)) |> ignore
                }

            while not stopToken.IsCancellationRequested do
                for KeyValue(id, node) in nodes do
                    if fst (node.Host.TryGet 1L) then
                        for group in groups.Keys do
                            if not (fst (node.Host.TryGet group)) && opening.TryAdd((id, group), ()) then tasks.Add(openOne id group)

                do! Task.Delay 20

            return tasks
        }

    member site.Start() =
        task {
            do! Task.WhenAll [| for id in first -> site.StartNode(id, first, false) :> Task |]
            do! site.Create 1L
        }

    member _.IsRemoved(id: int64) =
        match nodes.TryGetValue id with
        | true, node -> node.Host.Membership.IsRemoved
        | _ -> true

    /// Completes when that node sees the site like this.
    member site.WaitForMembership(id: int64, condition: MemberNode list -> bool) =
        task {
            try
                do! pollUntil (fun () -> condition (List.ofSeq nodes[id].Host.Membership.Nodes))
            with :? TimeoutException ->
                let describe (node: HostedNode) =
                    let groups =
                        [ for group in Seq.sort groups.Keys ->
                              let table = nonNull (node.Host.Groups.Find group)
                              $"group {group} led by {table.LeaderNodeId}: {table.Log.CommittedMembers} committed, newest {table.Log.LatestMembers}" ]

                    String.Join("; ", [ for memberNode in node.Host.Membership.Nodes -> string memberNode ] @ groups)

                return failtest (String.Join("\n", [ for nodeId in Seq.sort nodes.Keys -> $"node {nodeId}: {describe nodes[nodeId]}" ]))
        }

    member site.WaitUntilMember(viaNode: int64, id: int64) =
        site.WaitForMembership(viaNode, List.exists (fun node -> node.Id = id && node.State = MemberState.Member))

    /// What the site answers to a change; empty: it is made.
    member _.ChangeMember(viaNode: int64, id: int64, address: string) =
        task {
            let membership = nodes[viaNode].Host.Membership

            let! error =
                awaitResult (
                    if address = "" then
                        membership.RemoveAsync(int id, CancellationToken.None)
                    else
                        membership.AddAsync(int id, address, CancellationToken.None)
                )

            return string error
        }

    /// Adds a node, starts it, and completes when it is a member.
    member site.Add(viaNode: int64, id: int64) =
        task {
            let! error = site.ChangeMember(viaNode, id, address id)
            Expect.equal error "" $"node {id} is added"
            do! site.StartNode(id, id :: site.Ids, true)
            do! site.Open id
            do! site.WaitUntilMember(viaNode, id)
        }

    /// Completes when no group has the node any more.
    member site.Remove(viaNode: int64, id: int64) =
        task {
            let! error = site.ChangeMember(viaNode, id, "")
            Expect.equal error "" $"node {id} is removed"
            do! site.WaitForMembership(viaNode, List.forall (fun node -> node.Id <> id))
        }

    /// As a crash does it: what was not flushed of the tables is gone.
    member _.Crash(id: int64) =
        task {
            match nodes.TryRemove id with
            | true, node ->
                node.Host.Context.FailStop.Trigger "a test crashes the node"
                do! (node :> IAsyncDisposable).DisposeAsync()
            | _ -> ()
        }

    /// Starts a node again, with the configuration of its first start.
    member site.Restart(id: int64, configuredIds: int64 list) =
        task {
            do! site.StartNode(id, configuredIds, not (List.contains id first))
            do! site.Open id
        }

    /// All nodes that run have all these keys.
    member site.ExpectKeys(group: int64, keys: string seq) =
        task {
            for id in site.Ids do
                do! pollUntilAsync (fun () -> barrierOrTimeout (site.Group(id, group)))
                let missing = keys |> Seq.filter (fun key -> (get (site.Group(id, group)) key).IsNone) |> List.ofSeq
                Expect.isEmpty missing $"node {id} has every acknowledged write to group {group}"
        }

    interface IAsyncDisposable with
        member site.DisposeAsync() =
            ValueTask(
                task {
                    for id in site.Ids do
                        do! site.Crash id

                    for reserved in ports.Values do
                        (reserved :> IDisposable).Dispose()
                }
                :> Task
            )

/// Puts key after key through nodes that run and belong to the site, until it is told to end. Returns those that were acknowledged, and the longest wait.
let writeUntilStopped (site: ChangingSite) (group: int64) (stopToken: CancellationToken) =
    task {
        let acknowledged = List<string>()
        let mutable number = 0
        let mutable maxLatency = TimeSpan.Zero

        while not stopToken.IsCancellationRequested do
            number <- number + 1
            let key = $"key{number}"
            let startedAt = TimeProvider.System.GetTimestamp()
            let ids = site.Ids |> List.filter (fun id -> not (site.IsRemoved id))

            let! outcome =
                task {
                    try
                        return!
                            (site.Group(ids[number % ids.Length], group))
                                .ProposeAsync(Regatta.Core.PutCommand(bytes key, bytes "v", false), CancellationToken.None)
                    with _ ->
                        // The node was just stopped.
                        return ProposalOutcome.Failed(GroupFailure.Unknown, "")
                }

            if outcome.Failure = GroupFailure.None then
                acknowledged.Add key
                maxLatency <- max maxLatency (TimeProvider.System.GetElapsedTime startedAt)

        return acknowledged, maxLatency
    }
