namespace Regatta.Testing.Sites

open System
open System.Collections.Concurrent
open System.Collections.Immutable
open System.IO
open System.Net.Http
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Tables.Hosting
open Regatta.Tables.Site
open Regatta.Testing

/// One node. It serves the table `default` through both APIs. Other sites reach it through `Link`.
type Node internal (machine: IMachine, options: string list, ports: Ports, link: Link) =
    let log = new Printed()
    let mutable running: (CancellationTokenSource * Task) option = None
    let mutable clients = None

    let mutable scheme = "http"

    let connect () = clients <- Some(dial ports.Clients None, dial ports.Etcd None)

    /// Applies from the next start.
    member val ClockSkew = TimeSpan.Zero with get, set

    member _.Ports = ports
    member _.Link = link
    member _.AddressForSites = link.Address.Replace("http", scheme)
    member _.Data = machine.Data
    member _.Log = log.ToString()
    member _.V1 = (fst clients.Value).Current.Invoker
    member _.Etcd = (snd clients.Value).Current.Invoker

    /// For a node that gets its certificate with a join token.
    member _.ExpectTls() = scheme <- "https"

    /// Runs a command with this node as its endpoint.
    member _.Run(line: string) = regatta $"{line} --endpoints 127.0.0.1:{ports.Clients}"

    /// Undoes `Link.Close`.
    member _.Reconnect() = link.LeadTo(Some ports.Replication)

    member _.Metrics() = http.GetStringAsync $"{scheme}://127.0.0.1:{ports.Rest}/metrics"

    /// Copies the disk of a site's only node, which is stopped. Returns a function that puts the copy back.
    member _.CopyDisk() = machine.CopyDisk false

    /// The same, but the node cannot tell that it starts from a copy.
    member _.ImageDisk() = machine.CopyDisk true

    /// `regatta site recover` on the stopped node.
    member _.Recover() = machine.Recover()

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

        let forSites =
            if options |> List.exists (fun one -> one = "--replication.address" || one = "--replication.enabled=false") then
                ""
            else
                $"--replication.address http://127.0.0.1:{ports.Replication} --replication.advertise-address {node.AddressForSites} "

        let addresses =
            $"--api.address http://127.0.0.1:{ports.Clients} --rest.address http://127.0.0.1:{ports.Rest} "
            + forSites
            + $"--raft.address 127.0.0.1:{ports.Raft}"
            + (if List.contains "--etcd.listen" options then "" else $" --etcd.listen {ports.Etcd}=default")

        let arguments = [ "--data-dir"; node.Data; yield! addresses.Split ' '; yield! options; yield! defaultArg more [] ]
        let interrupt = new CancellationTokenSource()
        running <- Some(interrupt, machine.Run(arguments, node.ClockSkew, log, interrupt.Token))
        node.Reconnect()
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
                do! ended
                interrupt.Dispose()

            running <- None
            clients <- None
        }

/// Owns the nodes of one test.
type Fleet internal (directory: string) =
    let nodes = ResizeArray<Node>()
    let running = ConcurrentBag<IAsyncDisposable>()
    let held = ConcurrentBag<IDisposable>()

    let log = new Printed()
    do held.Add(backend.RecordLog log)

    let add machine ports options =
        let node = Node(machine, options, ports, backend.NewLink running.Add)
        nodes.Add node
        held.Add ports
        node

    /// A path for backups and other files.
    member _.Path(name: string) = Path.Combine(directory, name)

    /// What the nodes have logged. On real nodes it includes lines of other tests.
    member _.Log = log.ToString()

    member fleet.Logs(text: string) : Task = until $"the log says {text}" (fun () -> Task.FromResult(fleet.Log.Contains text))

    /// A link that leads nowhere yet.
    member _.Link() = backend.NewLink running.Add

    member fleet.Certificates(name: string) = IssuedCertificates(fleet.Path name, backdated = DateTimeOffset.UtcNow - now ())

    /// The nodes of a site, not started yet. `command` is leader or follower.
    member _.Site(command: string, size: int, options: string list) =
        let ports = [ for _ in 1..size -> backend.TakePorts() ]
        let members = ports |> List.mapi (fun index node -> $"{index + 1}=127.0.0.1:{node.Raft}") |> String.concat ","

        [ for index, machine in List.indexed (backend.NewSite(command, size, directory)) ->
              add machine ports[index] ([ "--raft.node-id"; string (index + 1); "--raft.initial-members"; members ] @ options) ]

    /// A node that is not started yet, with all its options but those for addresses.
    member _.Node(command: string, ports: Ports, options: string list) = add (backend.NewSite(command, 1, directory).Head) ports options

    /// For each node of a site, a function that opens its Raft groups without a server.
    member _.Hosts(size: int, changelog) =
        let ports = [ for _ in 1..size -> backend.TakePorts() ]
        ports |> List.iter (fun taken -> held.Add taken)
        let members = ImmutableDictionary.CreateRange(dict [ for id in 1..size -> int64 id, $"127.0.0.1:{ports[id - 1].Raft}" ])

        let openHost (index: int) (machine: IMachine) () =
            task {
                let site = SiteOptions(Name = "site", Members = members, ListenAddress = members[int64 index + 1L])
                let options = GroupHostOptions(Changelog = changelog, Site = Option.toObj (if size > 1 then Some site else None))
                let! host = machine.OpenGroups(options, held.Add)
                running.Add host
                return host
            }

        List.mapi openHost (backend.NewSite("leader", size, directory))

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
                    do! Task.WhenAll [| for node in nodes -> node.Stop() :> Task |]
                    do! Task.WhenAll [| for one in running -> one.DisposeAsync().AsTask() |]
                    held |> Seq.iter _.Dispose()
                }
            )
