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
open Regatta.Testing.Nodes

/// Where the nodes of a fleet run.
type NodeHosting =
    | InProcess
    /// For signals, limits and measurements. Each start costs seconds of processor time.
    | OwnProcesses

/// One node. It serves the table `default` through both APIs. Other sites reach it through `Link`.
type Node internal (hosting: NodeHosting, machine: IMachine, command: string, options: string list, ports: Ports, link: Link) =
    let log = new OutputBuffer()
    let mutable running: (CancellationTokenSource * Task<int>) option = None
    let mutable child: NodeProcess option = None
    let mutable exitCode = None
    let mutable clients: (Channels.ChannelSet * Channels.ChannelSet) option = None
    let mutable scheme = "http"

    let endProcess () =
        child |> Option.iter (fun started -> (started :> IDisposable).Dispose())
        child <- None

    /// For `InProcess`. Applies from the next start.
    member val ClockSkew = TimeSpan.Zero with get, set

    /// For `OwnProcesses`: the program that runs the node, such as `env` or `prlimit`, with its arguments.
    member val Prefix: string list = [] with get, set

    /// For `OwnProcesses`: the path of `regatta`. Applies from the next start.
    member val Program = Build.regatta with get, set

    /// For real nodes in this process. If false, a leader node with an empty directory waits for `regatta site init`.
    member val CreatesSite = true with get, set

    /// The process of the latest start.
    member _.Process: NodeProcess =
        child |> Option.defaultWith (fun () -> failtest "the node has no process: start it with `OwnProcesses`")

    /// For `InProcess`, after `Stop`.
    member _.ExitCode: int option = exitCode

    member _.Ports = ports
    member _.Link = link
    member _.ReplicationAddress = link.Address.Replace("http", scheme)
    member _.Endpoint = $"127.0.0.1:{ports.Clients}"
    member _.Rest = $"{scheme}://127.0.0.1:{ports.Rest}"
    member _.Data = machine.Data
    member _.Simulated = machine.Simulated
    member _.Log = if child.IsSome then child.Value.Output else log.ToString()
    member _.V1 = (fst clients.Value).Current.Invoker
    member _.Etcd = (snd clients.Value).Current.Invoker

    /// For a node that gets its certificate with a join token.
    member _.ExpectTls() = scheme <- "https"

    /// Runs a command with this node as its endpoint.
    member node.Run(line: string) = regatta $"{line} --endpoints {node.Endpoint}"

    /// Undoes `Link.Close`.
    member _.Reconnect() = link.ForwardTo(Some ports.Replication)

    /// Waits for the end of the start: a node can answer its first command while /metrics is still empty.
    member node.Metrics() =
        task {
            let scrape () = http.GetStringAsync $"{node.Rest}/metrics"
            do! eventually "the node has metrics" ((<>) "") scrape
            return! scrape ()
        }

    /// Copies the disk of a site's only node, which is stopped. Returns a function that puts the copy back.
    member _.CopyDisk() = machine.CopyDisk false

    /// The same, but the node cannot tell that it starts from a copy.
    member _.ImageDisk() = machine.CopyDisk true

    /// `regatta site recover` on the stopped node.
    member _.Recover() = machine.Recover()

    /// For so long, only one node of this node's site applies changes of the catalogue: their Raft leader.
    member _.DelayCatalogue duration = machine.Simulated.Site.Stall("catalogue", Simulation.Groups.GroupStall.FollowersLag, duration)

    /// For so long, this node's site commits nothing to the table.
    member _.DelayCommits(table, duration) = machine.Simulated.Site.Stall(table, Simulation.Groups.GroupStall.CommitsLate, duration)

    /// For so long, no read barrier of the table succeeds at this node's site. So its puller opens no new stream.
    member _.BlockBarriers(table, duration) = machine.Simulated.Site.Stall(table, Simulation.Groups.GroupStall.BlocksBarriers, duration)

    /// Cuts the node off from the other nodes of its site. Clients and other sites still reach it.
    member _.Isolate() = machine.Simulated.IsIsolated <- true

    member _.HangDisk(isHung: bool) = machine.Simulated.IsDiskHung <- isHung

    /// Only the tables' files hang. The node still takes part in Raft.
    member _.HangTables() = machine.Simulated.AreTablesHung <- true

    /// Sets the running node's time of day to the true time plus `skew`.
    member node.SetClock(skew: TimeSpan) =
        node.ClockSkew <- skew
        machine.Simulated.Machine.Skew <- skew

    /// For all nodes of this node's site.
    member _.SetDiskSpace space = machine.Simulated.Site.SetDiskSpace space

    /// As by SIGSTOP.
    member _.Freeze() = machine.Simulated.IsPaused <- true

    /// As by SIGCONT.
    member _.Unfreeze() = machine.Simulated.IsPaused <- false

    /// Kills the node, and damages its copy of a table so that it cannot be opened.
    member _.DestroyTable(table: string) =
        let struct (_, store) = machine.Simulated.Tables |> Seq.find (fun (struct (name, _)) -> name = table)
        machine.Simulated.Damage(store.Applied.Incarnation, Simulation.Groups.TableDamage.Closed)

    /// Puts a key through etcd's API, and returns the revision.
    member node.Put(key: string, value: string, ?lease: int64) =
        task {
            let request = Etcd.PutRequest(Key = bytes key, Value = bytes value, Lease = defaultArg lease 0L)
            let! reply = Etcd.KV.KVClient(node.Etcd).PutAsync(request, withTestTimeout ())
            return reply.Header.Revision
        }

    /// Waits until this node has applied a revision.
    member node.WaitForRevision(revision: int64) =
        until $"the node has revision {revision}" (fun () ->
            task {
                try
                    let request = Etcd.RangeRequest(Key = bytes "any", Serializable = true)
                    let! reply = Etcd.KV.KVClient(node.Etcd).RangeAsync(request, withTestTimeout ())
                    return reply.Header.Revision >= revision
                with :? RpcException ->
                    return false
            })

    member node.IsReady() =
        task {
            let hasEnded = if child.IsSome then child.Value.HasExited else (snd running.Value).IsCompleted
            if hasEnded then failtest $"the node has ended: {node.Log}"

            try
                use! reply = http.GetAsync $"{node.Rest}/readyz"
                return reply.IsSuccessStatusCode
            with :? HttpRequestException ->
                return false
        }

    member node.WaitForReady() = if child.IsSome then child.Value.WaitForReady() else until "the node is ready" node.IsReady

    /// Starts the node and returns at once. Its options override the fleet's directory and addresses.
    member node.Launch(?more: string list) =
        let allOptions = options @ defaultArg more []
        let has name = List.contains name allOptions
        let byDefault name value = if has name then [] else [ name; value ]
        if has "--tls.cert" then scheme <- "https"

        let arguments =
            [ yield! byDefault "--data-dir" node.Data
              yield! byDefault "--api.address" $"http://{node.Endpoint}"
              yield! byDefault "--rest.address" $"http://127.0.0.1:{ports.Rest}"
              yield! byDefault "--raft.address" $"127.0.0.1:{ports.Raft}"
              yield! byDefault "--etcd.listen" $"{ports.Etcd}=default"
              if not (has "--replication.address" || has "--replication.enabled=false") then
                  yield! [ "--replication.address"; $"http://127.0.0.1:{ports.Replication}" ]
                  yield! byDefault "--replication.advertise-address" node.ReplicationAddress
              yield! allOptions ]

        if command = "leader" && node.CreatesSite && node.Program = Build.regatta then machine.PrepareFirstStart arguments

        match hosting with
        | InProcess ->
            let interrupt = new CancellationTokenSource()
            running <- Some(interrupt, machine.Run(arguments, node.ClockSkew, log, interrupt.Token))
        | OwnProcesses ->
            endProcess ()

            let start =
                { Prefix = node.Prefix
                  Regatta = node.Program
                  Arguments = command :: arguments
                  Rest = ports.Rest }

            child <- Some(NodeProcess.Start start)

        // A restart after a crash leaves the link as it is.
        if clients.IsNone then
            node.Reconnect()
            clients <- Some(dial ports.Clients None, dial ports.Etcd None)

    member node.Start(?more: string list) =
        node.Launch(?more = more)
        node.WaitForReady()

    /// Starts a leader site while it is cut off from these nodes, so that it does not learn of their newer data before it is ready.
    member node.StartUnawareOf(others: Node list) =
        task {
            others |> List.iter _.Link.Close()
            node.Launch [ "--replication.start-wait"; "100ms" ]
            link.Close()
            do! node.WaitForReady()
            node :: others |> List.iter _.Reconnect()
        }

    /// Cuts the link first, so other sites get nothing more. Then interrupts the node, or kills its process.
    member _.Stop() =
        task {
            link.Close()
            endProcess ()

            for v1, etcd in Option.toList clients do
                (v1 :> IDisposable).Dispose()
                (etcd :> IDisposable).Dispose()

            for interrupt, ended in Option.toList running do
                do! interrupt.CancelAsync()
                let! code = ended
                exitCode <- Some code
                interrupt.Dispose()

            running <- None
            clients <- None
        }

/// The fixture for sites, real or simulated. It owns their nodes, ports, directories and links.
type Fleet internal (hosting: NodeHosting, directory: string, deleteDirectory: unit -> unit) =
    let nodes = ResizeArray<Node>()
    let asyncDisposables = ConcurrentBag<IAsyncDisposable>()
    let disposables = ConcurrentBag<IDisposable>()

    let log = new OutputBuffer()
    do if hosting = InProcess then disposables.Add(backend.RecordLog log)

    let add machine command ports options =
        let node = Node(hosting, machine, command, options, ports, backend.NewLink asyncDisposables.Add)
        nodes.Add node
        disposables.Add ports
        node

    /// Real nodes in a temporary directory.
    static member Real(hosting: NodeHosting) =
        let scratch = new TempDirectory()
        new Fleet(hosting, scratch.Path, (scratch :> IDisposable).Dispose)

    /// Starts nodes together, and waits until all are ready.
    static member Start(nodes: Node list) =
        task {
            nodes |> List.iter _.Launch()

            for node in nodes do
                do! node.WaitForReady()
        }

    /// A path for backups and other files.
    member _.Path(name: string) = Path.Combine(directory, name)

    /// What the nodes in this process have logged. On real nodes it includes lines of other tests.
    member _.Log = log.ToString()

    member fleet.WaitForLog(text: string) : Task = until $"the log says {text}" (fun () -> Task.FromResult(fleet.Log.Contains text))

    /// Stops a node during a call. In the simulator that is within a millisecond after the text is logged.
    member fleet.StopAt(text: string, node: Node, call: unit -> Task) =
        task {
            let before = fleet.Log.Length
            let calling = call ()

            while not (fleet.Log.Substring(before).Contains text) do
                if calling.IsCompleted then Expect.stringContains (fleet.Log.Substring before) text "the log of the call"
                do! sleep 1.

            do! Task.WhenAll(node.Stop() :> Task, statusOf calling)
        }

    /// A link that leads nowhere yet.
    member _.Link() = backend.NewLink asyncDisposables.Add

    member fleet.Certificates(name: string) = IssuedCertificates(fleet.Path name, backdated = DateTimeOffset.UtcNow - now ())

    /// The nodes of a site, not started yet. `command` is leader or follower.
    member _.Site(command: string, size: int, options: string list) =
        let ports = [ for _ in 1..size -> backend.TakePorts() ]
        let members = ports |> List.mapi (fun index node -> $"{index + 1}=127.0.0.1:{node.Raft}") |> String.concat ","

        [ for index, machine in List.indexed (backend.NewSite(command, size, directory)) ->
              add machine command ports[index] ([ "--raft.node-id"; string (index + 1); "--raft.initial-members"; members ] @ options) ]

    /// A leader site with the table `default`, not started yet.
    member fleet.LeaderSite(size: int, options: string list) = fleet.Site("leader", size, [ "--tables.names"; "default" ] @ options)

    /// A site that follows these nodes through their links, not started yet.
    member fleet.FollowerSite(upstream: Node list, size: int, options: string list) =
        let addresses = upstream |> List.map _.ReplicationAddress |> String.concat ","
        fleet.Site("follower", size, [ "--replication.leader-address"; addresses ] @ options)

    /// A node that is not started yet, with all its options but those for addresses.
    member _.Node(command: string, ports: Ports, options: string list) =
        add (backend.NewSite(command, 1, directory).Head) command ports options

    /// For each node of a site, a function that opens its Raft groups without a server.
    member _.Hosts(size: int, changelog) =
        let ports = [ for _ in 1..size -> backend.TakePorts() ]
        ports |> List.iter (fun block -> disposables.Add block)
        let members = ImmutableDictionary.CreateRange(dict [ for id in 1..size -> int64 id, $"127.0.0.1:{ports[id - 1].Raft}" ])

        let openHost (index: int) (machine: IMachine) () =
            task {
                let site = SiteOptions(Name = "site", Members = members, ListenAddress = members[int64 index + 1L])
                let options = GroupHostOptions(Changelog = changelog, Site = Option.toObj (if size > 1 then Some site else None))
                let! host = machine.OpenGroups(options, disposables.Add)
                asyncDisposables.Add host
                return host
            }

        List.mapi openHost (backend.NewSite("leader", size, directory))

    /// A leader site of one node that is ready.
    member fleet.Leader(?options: string list) =
        task {
            let node = fleet.LeaderSite(1, defaultArg options []).Head
            do! node.Start()
            return node
        }

    /// A follower site of one node that is ready.
    member fleet.Follower(leader: Node, ?options: string list) =
        task {
            let node = fleet.FollowerSite([ leader ], 1, defaultArg options []).Head
            do! node.Start()
            return node
        }

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    do! Task.WhenAll [| for node in nodes -> node.Stop() :> Task |]
                    do! Task.WhenAll [| for item in asyncDisposables -> item.DisposeAsync().AsTask() |]
                    disposables |> Seq.iter _.Dispose()
                    AsyncDisposal.check deleteDirectory
                }
            )

    // For tests that block, which simulated ones never do.
    interface IDisposable with
        member fleet.Dispose() = (fleet :> IAsyncDisposable).DisposeAsync().AsTask().GetAwaiter().GetResult()
