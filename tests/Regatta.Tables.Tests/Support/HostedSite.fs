/// The nodes of a site in this process, with GroupHost, real databases, and connections over loopback.
module Regatta.Tables.Tests.HostedSite

open System
open System.Collections.Concurrent
open System.Collections.Generic
open System.Collections.Immutable
open System.IO
open System.Threading
open System.Threading.Tasks
open Microsoft.Extensions.Logging.Abstractions
open Regatta.RaftLog.Engines
open Regatta.Tables
open Regatta.Tables.Groups
open Regatta.Tables.Hosting
open Regatta.Tables.Site
open Expecto
open Regatta.Spec
open Regatta.Storage.DataDirectory
open Regatta.Testing
open Regatta.Testing.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.InMemorySite

/// Maintenance only runs when a test requests it.
let private hostOptions (groups: GroupOptions) (site: SiteOptions) (progress: StartupStatus) (traces: string) (lowWater: int64) =
    GroupHostOptions(
        Log = smallLog,
        Groups = groups,
        Site = site,
        Progress = progress,
        RaftTraceDirectory = traces,
        LowWaterBytes = lowWater,
        MaintenanceInterval = TimeSpan.FromHours 1.
    )

type HostedNode(directory: NodeDirectory, host: GroupHost) =
    member _.Host = host
    member _.Directory = directory

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    do! await (host.DisposeAsync().AsTask())
                    directory.Dispose()
                }
                :> Task
            )

/// A site of several nodes, three unless it is said. Nodes are started and stopped one by one; a group is started on each by itself, as the catalogue does it. At its end all
/// that its nodes did is held against the specification.
type HostedSite(root: string, count: int64, engine: ConsensusEngine) =
    let ids = [ 1L .. count ]
    // Nodes restart at the same address, so keep their ports reserved.
    let ports = ids |> List.map (fun _ -> Ports.Take())

    let addresses =
        ImmutableDictionary.CreateRange(List.map2 (fun id (reserved: Ports) -> KeyValuePair(id, $"127.0.0.1:{reserved.Raft}")) ids ports)

    let nodes = ConcurrentDictionary<int64, HostedNode>()
    let progress = ConcurrentDictionary<int64, StartupStatus>()
    let traces = Path.Combine(root, "traces")
    let pathOf (id: int64) = Path.Combine(root, $"node-{id}")

    new(root, count) = new HostedSite(root, count, ConsensusEngine.Raft)
    new(root) = new HostedSite(root, 3L)
    member _.Ids = ids
    member val Groups = fastOptionsOn engine (TimeSpan.FromSeconds 20.) with get, set

    /// Faults that the specification does not allow, so that traces are not checked.
    member val ExpectedViolation: RaftTraceCheck.Reason option = None with get, set

    /// Of each node's disk; without it none is ever low.
    member val LowWaterBytes: (int64 -> int64) = (fun _ -> 0L) with get, set

    /// Disks keep synced data. The specification does not cover restored copies, so traces are not checked for them.
    member val HasDurableDisks = true with get, set

    /// A leader site quarantines its own writes if another site's snapshot lacks them, and ends the reads of that copy.
    member val Role = NodeRole.Leader with get, set
    member _.PathOf(id: int64) = pathOf id
    member _.Node(id: int64) = nodes[id]

    /// Completes when the node belongs to the site: for the first ones, when enough of them are there.
    member site.StartNode(id: int64) =
        task {
            let directory = NodeDirectory.OpenOrCreate(pathOf id, site.Role, id)
            let others = SiteOptions(Name = "north", Members = addresses, ListenAddress = addresses[id])
            progress[id] <- StartupStatus()

            let! host =
                awaitResult (
                    GroupHost.OpenAsync(
                        directory,
                        hostOptions site.Groups others progress[id] traces (site.LowWaterBytes id),
                        NullLoggerFactory.Instance,
                        TimeProvider.System
                    )
                )

            nodes[id] <- new HostedNode(directory, host)
        }

    /// On a node; for one whose disk was lost it completes when it has the table back.
    member _.StartGroup(id: int64, group: int64) =
        nodes[id].Host.StartAsync(GroupSpec(group, $"table{group}", GroupRuns.incarnation), CancellationToken.None).AsTask()

    member site.Start(group: int64) =
        task {
            do! Task.WhenAll [| for id in ids -> (site.StartNode id :> Task) |]

            // All at once, as nodes do: one that answered late when the site was founded waits for the others.
            let! _ = awaitResult (Task.WhenAll [| for id in ids -> site.StartGroup(id, group) |])
            ()
        }

    /// Completes when the node's start progress contains this text.
    member _.WaitForProgress(id: int64, what: string) =
        let rec poll () =
            task {
                if not (progress[id].Status.Contains what) then
                    do! Task.Delay 10
                    return! poll ()
            }

        await (poll ())

    /// As a crash does it: what was not flushed of the tables is gone.
    member _.Crash(id: int64) =
        task {
            match nodes.TryRemove id with
            | true, node ->
                node.Host.Context.FailStop.Trigger "a test crashes the node"
                do! (node :> IAsyncDisposable).DisposeAsync()
            | _ -> ()
        }

    /// In good order: the tables are flushed.
    member _.Stop(id: int64) =
        task {
            match nodes.TryRemove id with
            | true, node -> do! (node :> IAsyncDisposable).DisposeAsync()
            | _ -> ()
        }

    /// The node's disk is lost.
    member _.Wipe(id: int64) = Directory.Delete(pathOf id, true)

    member _.Group(id: int64, group: int64) : ITableGroup =
        match nodes[id].Host.TryGet group with
        | true, found -> nonNull found
        | _ -> failwith $"group {group} does not run on node {id}"

    member _.Table(id: int64, group: int64) : TableGroup = nonNull (nodes[id].Host.Groups.Find group)

    /// One of these leads the group, as all of them see it.
    member site.WaitForLeader(group: int64, among: int64 list) =
        let rec poll () =
            task {
                match among |> List.map (fun id -> site.Group(id, group).LeaderNodeId) |> List.distinct with
                | [ leader ] when List.contains leader among -> return leader
                | _ ->
                    do! Task.Delay 10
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
                                    do! site.Crash id

                                for reserved in ports do
                                    (reserved :> IDisposable).Dispose()
                            })

                    AsyncDisposal.check (fun () ->
                        match site.ExpectedViolation with
                        | _ when not site.HasDurableDisks -> ()
                        | None -> Traces.verify (Traces.read traces) |> ignore
                        | Some reason ->
                            match RaftTraceCheck.check (Traces.read traces) with
                            | Error mismatch -> Expect.equal mismatch.Reason reason "what the trace is refused for"
                            | Ok _ -> failtest "the specification allows it")
                }
                :> Task
            )
