/// A leader site and a follower site whose nodes have ports for etcd's clients.
module Regatta.EndToEnd.Tests.Etcd.Site

open System
open System.Threading.Tasks
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Etcd.Servers

/// Two sites of a fleet, with so many nodes each. The nodes of the leader site come first.
type Sites(fleet: Fleet, leaders: int, followers: int, options: string list) =
    let leader = fleet.LeaderSite(leaders, options)
    let follower = fleet.FollowerSite(leader, followers, options)
    let nodes = leader @ follower
    member _.Leader = leader |> List.map _.Ports
    member _.Followers = follower |> List.map _.Ports
    member _.Follower = follower.Head.Ports
    member _.Nodes = nodes
    member _.SetRoundTrip(time: TimeSpan) = leader |> List.iter _.Link.Delay(time / 2.)

    /// Kills a node and starts it again with its data. `meanwhile` gets the data directory.
    member _.Restart(index: int, ?meanwhile: string -> unit) =
        task {
            do! nodes[index].Process.Kill()
            defaultArg meanwhile ignore nodes[index].Data
            do! nodes[index].Start()
        }

let private run (leaders, followers) options (prefix: unit -> string list) (body: Sites -> Task<'result>) (fleet: Fleet) =
    task {
        let sites = Sites(fleet, leaders, followers, options)
        sites.Nodes |> List.iter (fun node -> node.Prefix <- prefix ())
        do! Fleet.Start sites.Nodes
        return! body sites
    }

let private noPrefix () : string list = []

/// Runs a test in this process, with a leader site of so many nodes and a follower site of one.
let withSites count body = withFleet InProcess (run (count, 1) [] noPrefix body)

/// Runs a test with so many processes at the leader site and at the follower site.
let withProcesses counts options body = withFleet OwnProcesses (run counts options noPrefix body)

/// The same, with a clock for each process.
let withClocks (clocks: NodeClocks) counts body = withFleet OwnProcesses (run counts [] clocks.NextPrefix body)

/// A test in the simulator, with one node at each site.
let simulatedSites name options body = simulated name (run (1, 1) options noPrefix body)

module Sites =
    let test name (body: unit -> Task<unit>) = Expecto.Tests.testCase name (fun () -> body().GetAwaiter().GetResult())

/// One node at each site, started by the first test that needs them. Such a test has keys of its own, and leaves the nodes running.
module SharedSites =
    let private fleet = lazy (Fleet.Real InProcess)
    let private started = lazy (run (1, 1) [] noPrefix Task.FromResult fleet.Value)

    let using (body: Sites -> Task<unit>) =
        AsyncDisposal.run (fun () ->
            task {
                let! sites = started.Value
                do! body sites
            })

    let test name body = Sites.test name (fun () -> using body)

    /// To be called after the last test.
    let stop () = if fleet.IsValueCreated then (fleet.Value :> IDisposable).Dispose()

/// Runs a test at the shared leader site and at the shared follower site, with a prefix for its keys.
let atBothSites name (test: EtcdClient -> string -> Task<unit>) =
    SharedSites.test name (fun sites ->
        task {
            for ports in [ sites.Leader.Head; sites.Follower ] do
                use client = new EtcdClient(ports.Etcd)
                do! test client $"{Guid.NewGuid():N}/"
        })

/// Errors that the loss of a node explains.
let isNodeLossError (error: RpcException) =
    match error.StatusCode with
    | StatusCode.Unavailable
    | StatusCode.DeadlineExceeded
    | StatusCode.Cancelled -> true
    | StatusCode.Unknown ->
        // The fate of a write.
        [ "etcdserver: request timed out"; "may or may not have been applied" ] |> List.exists error.Status.Detail.Contains
    | StatusCode.Internal -> not (isNull error.Status.DebugException)
    | _ -> false

/// Runs a command at a node. It must succeed.
let regatta (node: Ports) (arguments: string list) =
    Machine.runOrFail Build.regatta (arguments @ [ "--endpoints"; $"127.0.0.1:{node.Clients}" ]) |> ignore

/// Completes when a write through the node succeeds. The node then has all earlier writes.
let waitUntilWritable (node: Ports) =
    until "a node that takes writes" (fun () ->
        use client = new EtcdClient(node.Etcd)

        try
            client.Kv.Put(PutRequest(Key = text "writable"), options ()) |> ignore
            true
        with :? RpcException ->
            false)

/// Makes the node with this id the table's leader in its site.
let moveLeader (site: Ports list) (id: int) =
    (waitUntilWritable site[id - 1]).GetAwaiter().GetResult()
    use client = new EtcdClient(site[id - 1].Etcd)
    client.Maintenance.MoveLeader(MoveLeaderRequest(TargetID = uint64 id), options ()) |> ignore
