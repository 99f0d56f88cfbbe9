/// A leader site and a follower site whose nodes have ports for etcd's clients.
module Regatta.Etcd.Tests.Site

open System
open System.IO
open System.Threading.Tasks
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Etcd.Tests.Servers

/// Nodes with ports for etcd's clients. Those of the leader site come first.
type Sites(starts: NodeStart list, leader: Ports list, followers: Ports list) =
    let starts = Array.ofList starts
    let nodes = starts |> Array.map NodeProcess.Start
    member _.Leader = leader
    member _.Followers = followers
    member _.Follower = followers.Head
    member _.Nodes = List.ofArray nodes

    /// Kills a node and starts it again with its data. `meanwhile` gets the data directory.
    member _.Restart(index: int, ?meanwhile: string -> unit) =
        task {
            do! nodes[index].Kill()
            (nodes[index] :> IDisposable).Dispose()
            starts[index].Arguments |> List.skipWhile ((<>) "--data-dir") |> List.item 1 |> defaultArg meanwhile ignore
            nodes[index] <- NodeProcess.Start starts[index]
            do! nodes[index].Ready()
        }

    interface IDisposable with
        member _.Dispose() =
            for node in nodes do
                (node :> IDisposable).Dispose()

/// `reach` gives the address at which the follower site reaches a node of the leader site.
let private run (adapt: NodeStart -> NodeStart) (leaders: int, followers: int) (reach: Ports -> string) (body: Sites -> Task<unit>) =
    AsyncDisposal.run (fun () ->
        task {
            use scratch = new Scratch()
            let ports = [ for _ in 1 .. leaders + followers -> Ports.Take() ]
            let leader, follower = List.splitAt leaders ports
            let listen (ports: Ports) = [ "--etcd.listen"; $"{ports.Etcd}=default" ]
            let addresses = List.map reach leader

            let starts =
                [ for id in 1..leaders do
                      let advertised = [ "--replication.advertise-address"; addresses[id - 1] ]
                      Launch.siteNode id (scratch.Sub $"leader-{id}") leader (listen leader[id - 1] @ advertised)

                  for id in 1..followers do
                      Launch.followerNode addresses id (scratch.Sub $"follower-{id}") follower (listen follower[id - 1]) ]

            try
                use sites = new Sites(List.map adapt starts, leader, follower)

                for node in sites.Nodes do
                    do! node.Ready()

                do! body sites
            finally
                for taken in ports do
                    (taken :> IDisposable).Dispose()
        })

let private directly (ports: Ports) = $"http://127.0.0.1:{ports.Replication}"

/// Runs a test with so many nodes at the leader site and at the follower site.
let withSitesOf counts body = run id counts directly body

/// Runs a test with a leader site of so many nodes, and a follower site of one, each node started as `adapt` says.
let withAdaptedSites adapt count body = run adapt (count, 1) directly body

let withSites count body = withAdaptedSites id count body

/// Runs a test with so many nodes at each site. The body gets a function that sets the round-trip time between the sites.
let withDistantSites count (body: (TimeSpan -> unit) -> Sites -> Task<unit>) =
    task {
        let links = ResizeArray<Relay>()

        let reach (ports: Ports) =
            let link = new Relay()
            links.Add link
            link.LeadTo(Some ports.Replication)
            link.Address

        let! ran =
            Task.WhenAny(run id (count, count) reach (body (fun roundTrip -> links.ForEach(fun link -> link.Delay(roundTrip / 2.)))))

        for link in links do
            do! (link :> IAsyncDisposable).DisposeAsync()

        do! ran
    }

module Sites =
    let test name (body: unit -> Task<unit>) = Expecto.Tests.testCase name (fun () -> body().GetAwaiter().GetResult())

/// One node at each site, started by the first test that needs them. Such a test has keys of its own, and leaves the nodes running.
module SharedSites =
    let private started = TaskCompletionSource<Sites> TaskCreationOptions.RunContinuationsAsynchronously
    let private released = TaskCompletionSource<unit> TaskCreationOptions.RunContinuationsAsynchronously

    let private running =
        lazy
            (task {
                try
                    do!
                        withSites 1 (fun sites ->
                            started.SetResult sites
                            released.Task)
                with error when not started.Task.IsCompleted ->
                    started.SetException error
            })

    let using (body: Sites -> Task<unit>) =
        AsyncDisposal.run (fun () ->
            task {
                running.Force() |> ignore
                let! sites = started.Task
                do! body sites
            })

    let test name body = Sites.test name (fun () -> using body)

    /// To be called after the last test.
    let stop () =
        released.SetResult()
        if running.IsValueCreated then running.Value.GetAwaiter().GetResult()

/// Runs a test at the shared leader site and at the shared follower site, with a prefix for its keys.
let atBothSites name (test: EtcdClient -> string -> Task<unit>) =
    SharedSites.test name (fun sites ->
        task {
            for ports in [ sites.Leader.Head; sites.Follower ] do
                use client = new EtcdClient(ports.Etcd)
                do! test client $"{Guid.NewGuid():N}/"
        })

/// Errors that the loss of a node explains.
let isLoss (error: RpcException) =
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
    Machine.must "dotnet" (Build.regatta :: arguments @ [ "--endpoints"; $"127.0.0.1:{node.Clients}" ]) |> ignore

/// Completes when a write through the node succeeds. The node then has all earlier writes.
let writable (node: Ports) =
    until "a node that takes writes" (fun () ->
        use client = new EtcdClient(node.Etcd)

        try
            client.Kv.Put(PutRequest(Key = text "writable"), options ()) |> ignore
            true
        with :? RpcException ->
            false)

/// Makes the node with this id the table's leader in its site.
let moveLeader (site: Ports list) (id: int) =
    (writable site[id - 1]).GetAwaiter().GetResult()
    use client = new EtcdClient(site[id - 1].Etcd)
    client.Maintenance.MoveLeader(MoveLeaderRequest(TargetID = uint64 id), options ()) |> ignore
