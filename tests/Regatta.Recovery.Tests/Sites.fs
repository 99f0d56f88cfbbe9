/// Real nodes within this process, with links between sites that tests can cut.
[<AutoOpen>]
module Regatta.Recovery.Tests.Sites

open System
open System.IO
open System.Net.Http
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes

let private http =
    new HttpClient(new HttpClientHandler(UseProxy = false, ServerCertificateCustomValidationCallback = fun _ _ _ _ -> true))

let bytes (text: string) = ByteString.CopyFromUtf8 text

let patiently () = CallOptions(deadline = Nullable(DateTime.UtcNow + patience))

/// One node. It serves the table `default` through both APIs. Other sites reach it through `Link`.
type Node(command: string, options: string list, ports: Ports) =
    let scratch = new Scratch()
    let link = new Relay()
    let log = new Printed()
    let mutable running: (CancellationTokenSource * Task<int>) option = None
    let mutable clients = None

    let mutable scheme = "http"

    let connect () = clients <- Some(Channels.to' ports.Clients None, Channels.to' ports.Etcd None)

    /// Applies from the next start.
    member val Clock = TimeProvider.System with get, set

    member _.Ports = ports
    member _.Link = link
    member _.AddressForSites = link.Address.Replace("http", scheme)
    member _.Data = scratch.Sub "data"
    member _.Log = log.ToString()
    member _.V1 = (fst clients.Value).Current.Invoker
    member _.Etcd = (snd clients.Value).Current.Invoker

    /// For a node that gets its certificate with a join token.
    member _.ExpectTls() = scheme <- "https"

    /// Runs a command with this node as its endpoint.
    member _.Run(line: string) = regatta $"{line} --endpoints 127.0.0.1:{ports.Clients}"

    /// Puts a key through etcd's API, and returns the revision.
    member node.Put(key: string, value: string, ?lease: int64) =
        task {
            let request = Etcd.PutRequest(Key = bytes key, Value = bytes value, Lease = defaultArg lease 0L)
            let! reply = Etcd.KV.KVClient(node.Etcd).PutAsync(request, patiently ())
            return reply.Header.Revision
        }

    /// Waits until this node has applied a revision.
    member node.Reaches(revision: int64) =
        until $"the node has revision {revision}" (fun () ->
            task {
                try
                    let request = Etcd.RangeRequest(Key = bytes "any", Serializable = true)
                    let! reply = Etcd.KV.KVClient(node.Etcd).RangeAsync(request, patiently ())
                    return reply.Header.Revision >= revision
                with :? RpcException ->
                    return false
            })

    member _.IsReady() =
        task {
            if (snd running.Value).IsCompleted then failtest $"the node has ended: {log}"

            try
                use! reply = http.GetAsync $"{scheme}://127.0.0.1:{ports.Rest}/readyz"
                return reply.IsSuccessStatusCode
            with :? HttpRequestException ->
                return false
        }

    member node.Ready() = until "the node is ready" node.IsReady

    /// Starts the node and returns at once.
    member node.Launch(?more: string list) =
        if List.contains "--tls.cert" (options @ defaultArg more []) then scheme <- "https"

        let addresses =
            $"--api.address http://127.0.0.1:{ports.Clients} --rest.address http://127.0.0.1:{ports.Rest} "
            + $"--replication.address http://127.0.0.1:{ports.Replication} --replication.advertise-address {node.AddressForSites} "
            + $"--raft.address 127.0.0.1:{ports.Raft} --etcd.listen {ports.Etcd}=default"

        let arguments = [ command; "--data-dir"; node.Data; yield! addresses.Split ' '; yield! options; yield! defaultArg more [] ]
        let interrupt = new CancellationTokenSource()
        running <- Some(interrupt, startAt node.Clock arguments Stream.Null log interrupt.Token)
        link.LeadTo(Some ports.Replication)
        connect ()

    member node.Start(?more: string list) =
        node.Launch(?more = more)
        node.Ready()

    /// Cuts the link first, so other sites get nothing more.
    member _.Stop() =
        task {
            link.Close()

            for v1, etcd in Option.toList clients do
                (v1 :> IDisposable).Dispose()
                (etcd :> IDisposable).Dispose()

            for interrupt, ended in Option.toList running do
                do! interrupt.CancelAsync()
                let! _ = ended
                interrupt.Dispose()

            running <- None
            clients <- None
        }

    interface IAsyncDisposable with
        member node.DisposeAsync() =
            ValueTask(
                task {
                    do! node.Stop()
                    do! (link :> IAsyncDisposable).DisposeAsync()
                    (ports :> IDisposable).Dispose()
                    (scratch :> IDisposable).Dispose()
                }
            )

/// Owns the nodes of one test.
type Fleet() =
    let nodes = ResizeArray<Node>()
    let scratch = new Scratch()

    /// A path for backups and other files.
    member _.Path(name: string) = scratch.Sub name

    /// The nodes of a site, not started yet. `command` is leader or follower.
    member _.Site(command: string, size: int, options: string list) =
        let ports = [ for _ in 1..size -> Ports.Take() ]
        let members = ports |> List.mapi (fun index node -> $"{index + 1}=127.0.0.1:{node.Raft}") |> String.concat ","

        let site =
            ports
            |> List.mapi (fun index own ->
                new Node(command, [ "--raft.node-id"; string (index + 1); "--raft.initial-members"; members ] @ options, own))

        nodes.AddRange site
        site

    /// A node that is not started yet, with all its options but those for addresses.
    member _.Node(command: string, ports: Ports, options: string list) =
        let node = new Node(command, options, ports)
        nodes.Add node
        node

    /// A leader site of one node that is ready.
    member fleet.Leader(?options: string list) =
        task {
            let node = fleet.Site("leader", 1, [ "--tables.names"; "default" ] @ defaultArg options []).Head
            do! node.Start()
            return node
        }

    /// A follower site of one node that is ready.
    member fleet.Follower(leader: Node, ?options: string list) =
        task {
            let node =
                fleet.Site("follower", 1, [ "--replication.leader-address"; leader.AddressForSites ] @ defaultArg options []).Head

            do! node.Start()
            return node
        }

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    do! Task.WhenAll [| for node in nodes -> (node :> IAsyncDisposable).DisposeAsync().AsTask() |]
                    (scratch :> IDisposable).Dispose()
                }
            )

/// A test with nodes of its own.
let drill (name: string) (body: Fleet -> Task<unit>) =
    testCaseTask name (fun () ->
        AsyncDisposal.run (fun () ->
            task {
                use fleet = new Fleet()
                do! body fleet
            }))
