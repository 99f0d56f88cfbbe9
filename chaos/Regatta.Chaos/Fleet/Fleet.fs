namespace Regatta.Chaos

open System
open System.Collections.Generic
open System.IO
open System.Threading.Tasks
open Regatta.Testing
open Regatta.Testing.Nodes

/// How the nodes of a run are started.
[<NoComparison; NoEquality>]
type FleetOptions =
    {
        Topology: Topology
        /// The path of the program that all nodes run at first.
        Regatta: string
        /// The value of the option raft.engine.
        Engine: string
        /// The changelog is this short, so that followers that were offline need snapshots.
        ChangelogRevisions: int64
        /// Each node has a network namespace, and reaches the others by name, without proxies. Only in the sandbox, and with TLS.
        Namespaces: bool
        Tls: bool
        WritesTraces: bool
        /// Further options of a node, given a directory that all nodes share.
        NodeArguments: string -> NodeId -> string list
    }

    static member Create(topology: Topology, regatta: string, engine: string, namespaces: bool) =
        { Topology = topology
          Regatta = regatta
          Engine = engine
          ChangelogRevisions = 1200L
          Namespaces = namespaces
          Tls = namespaces
          WritesTraces = true
          NodeArguments = fun _ _ -> [] }

/// The directory of the traces of each site's nodes.
type SiteTraces(root: string) =
    let incarnations = Dictionary<int, int>()
    let paused = HashSet<int>()

    let count site =
        match incarnations.TryGetValue site with
        | true, number -> number
        | _ -> 0

    let directory site number = Path.Combine(root, $"{NodeId.siteName site}-{number}")
    member _.Current site = if paused.Contains site then Path.Combine(root, "unchecked") else directory site (count site)

    member _.Begin site =
        incarnations[site] <- count site + 1
        paused.Remove site |> ignore

    member _.Pause site = paused.Add site |> ignore
    member _.All site = [ for number in 0 .. count site -> directory site number ]

/// All nodes of all sites, and all links.
type Fleet
    private
    (
        options: FleetOptions,
        hosts: Host list,
        ports: Map<NodeId, Ports>,
        proxyPorts: Ports list,
        links: Links,
        certificates: FleetCertificates option,
        clocks: NodeClocks,
        traces: SiteTraces,
        scratch: TempDirectory
    ) =
    static let hasDedicatedDisks =
        Machine.isRoot && File.Exists "/dev/loop-control" && Machine.isInstalled "mkfs.ext4" && Machine.isInstalled "losetup"

    static let upstreams (topology: Topology) (ports: Map<NodeId, Ports>) =
        [ for node in topology.AllNodes do
              { From = Clients; To = node }, ports[node].Clients

              for other in topology.NodesOf node.Site do
                  if other <> node then { From = Node other; To = node }, ports[node].Raft

              if node.Site > 0 then
                  for upstream in topology.Upstreams node.Site do
                      { From = Follower node; To = upstream }, ports[upstream].Replication
              elif topology.Relays > 0 then
                  { From = OtherSites; To = node }, ports[node].Replication ]

    static let start (options: FleetOptions) (ports: Map<NodeId, Ports>) (links: Links) (node: NodeId) data =
        let topology = options.Topology

        let addressOf from other =
            match from with
            | Node _ when options.Namespaces -> $"{Router.hostName other}:{ports[other].Raft}"
            | _ when options.Namespaces -> $"{Router.hostName other}:{ports[other].Replication}"
            | Node _ when other = node -> $"127.0.0.1:{ports[node].Raft}"
            | _ -> $"127.0.0.1:{links.Port { From = from; To = other }}"

        let addresses = [ for other in topology.NodesOf node.Site -> addressOf (Node node) other ]

        let replicationArgs =
            if node.Site = 0 then
                // Leaf sites learn this address from the catalogue.
                if topology.Relays > 0 then [ "--replication.advertise-address"; "http://" + addressOf OtherSites node ] else []
            else
                [ "--replication.leader-address"
                  String.concat "," [ for other in topology.Upstreams node.Site -> "http://" + addressOf (Follower node) other ] ]

        let commonArgs =
            [ "--site-name"
              NodeId.siteName node.Site
              "--raft.engine"
              options.Engine
              "--changelog.max-count"
              string options.ChangelogRevisions
              "--disk.low-water-bytes"
              "64MiB"
              // Pages must fit the largest pair, and ranges must have several pages.
              "--limits.max-key-bytes"
              "1KiB"
              "--limits.max-value-bytes"
              "17KiB"
              "--limits.page-bytes"
              "20KiB" ]

        let command = if node.Site = 0 then "leader" else "follower"
        let start = Launch.node command (node.Node + 1) data ports[node] addresses (replicationArgs @ commonArgs)
        { start with Regatta = options.Regatta }

    static let withTls (node: NodeId) (start: NodeStartInfo) (certificates: FleetCertificates) =
        let secured = start.Arguments |> List.map _.Replace("http://", "https://")
        { start with Arguments = secured @ certificates.Options node }

    /// Moves a node into its namespace, where it listens on all addresses.
    static let inNamespace (node: NodeId) (start: NodeStartInfo) =
        { start with
            Prefix = Router.enter node @ start.Prefix
            Arguments = start.Arguments |> List.map _.Replace("127.0.0.1:", "0.0.0.0:") }

    /// Creates disks, links and clocks, without starting nodes.
    static member Open(options: FleetOptions, toxiproxy: Uri, journal: Journal) =
        task {
            let topology = options.Topology
            let scratch = new TempDirectory()
            let traces = SiteTraces(scratch.PathOf "traces")
            let clocks = NodeClocks scratch
            let ports = Map [ for node in topology.AllNodes -> node, Ports.Take() ]
            if options.Namespaces then Router.start ports
            let certificates = if options.Tls then Some(FleetCertificates(scratch.Path, topology.AllNodes)) else None
            let routes = upstreams topology ports |> List.filter (fun (link, _) -> link.From = Clients || not options.Namespaces)
            let proxyPorts = List.init ((routes.Length + 3) / 4) (fun _ -> Ports.Take())
            let listenPorts = proxyPorts |> List.collect (fun block -> [ block.Base .. block.Base + 3 ]) |> List.truncate routes.Length
            let! links = Links.Open(toxiproxy, List.map2 (fun (link, port) listen -> link, listen, port) routes listenPorts)

            let hosts =
                [ for node in topology.AllNodes do
                      let storage = if hasDedicatedDisks then Dedicated(new Ext4Disk(1024)) else Shared(new TempDirectory())
                      let clock = clocks.Count
                      // Each node runs in a separate session, so that Ctrl-C reaches only the run.
                      let detached (start: NodeStartInfo) = { start with Prefix = "setsid" :: start.Prefix }
                      let start = start options ports links node (Host.DataDirectoryOf storage) |> clocks.Assign |> detached
                      let start = Option.fold (withTls node) (if options.Namespaces then inNamespace node start else start) certificates

                      let traced () =
                          let tracing = if options.WritesTraces then [ "--raft.trace-dir"; traces.Current node.Site ] else []

                          { start with
                              Arguments = start.Arguments @ tracing @ options.NodeArguments scratch.Path node }

                      new Host(node, storage, traced, clock, journal) ]

            return new Fleet(options, hosts, ports, proxyPorts, links, certificates, clocks, traces, scratch)
        }

    member _.Topology = options.Topology
    /// The changelog keeps this many revisions.
    member _.ChangelogRevisions = options.ChangelogRevisions
    member _.Links = links
    member _.HasNamespaces = options.Namespaces
    /// None without TLS.
    member _.Certificates = certificates
    member _.ClientCertificates = certificates |> Option.map _.Client
    member _.ClientCertificateFiles = certificates |> Option.map _.ClientFiles
    member _.Clocks = clocks
    member _.Hosts = hosts
    member _.Host(node: NodeId) = hosts |> List.find (fun host -> host.NodeId = node)
    member _.Site site = hosts |> List.filter (fun host -> host.NodeId.Site = site)
    /// Whether nodes have separate disks with simulated power loss.
    member _.HasDedicatedDisks = hasDedicatedDisks
    /// The node's own address, without faulty links: for checks and not for clients.
    member _.Ports(node: NodeId) = ports[node]

    /// A client of that address.
    member fleet.Client(node: NodeId, table: string, timeout: TimeSpan) =
        new Client(ports[node].Clients, table, timeout, ?certificates = fleet.ClientCertificates)

    /// The trace directories of a site: one for each time that it was created.
    member _.Traces site = traces.All site

    /// A site that lost all its disks is created again with a new history.
    member _.BeginTraces site = traces.Begin site

    /// Stops checking the traces of a site from the next starts of its nodes on, until a new trace begins.
    member _.PauseTraces site = traces.Pause site

    /// A path for a temporary file.
    member _.TempPath name = scratch.PathOf name

    /// Waits until every node accepts writes; false, and a finding, if one does not. All faults must have ended.
    member _.WaitForReady() : Task<bool> =
        task {
            // With TLS, a new leader site is closed. A run has no access rules of its own, so it then allows everything.
            let first = hosts.Head
            let isClosed = certificates.IsSome && FirstStart.isEmpty first.DataDirectory && FirstStart.isNeededBy options.Regatta
            if isClosed then FirstStart.request "client" first.DataDirectory

            for host in hosts do
                host.Resume()
                host.Start()

            if isClosed then
                let! _ = first.WaitForReady()
                let files = certificates.Value.ClientFiles
                let tls = [ "--cacert"; files.Authorities; "--cert"; files.Certificate; "--key"; files.Key ]
                let grant = [ "access"; "grant"; "*"; "*"; "admin,follow,forward,promote" ]

                Machine.runOrFail options.Regatta (grant @ tls @ [ "--endpoints"; $"127.0.0.1:{ports[first.NodeId].Clients}" ])
                |> ignore

            let! all = hosts |> List.map _.WaitForReady() |> Task.WhenAll
            return Array.forall id all
        }

    interface IDisposable with
        member _.Dispose() =
            for host in hosts do
                host.Resume()

            for host in hosts do
                (host :> IDisposable).Dispose()

            (links :> IDisposable).Dispose()

            for reservation in proxyPorts @ List.ofSeq ports.Values do
                (reservation :> IDisposable).Dispose()

            (scratch :> IDisposable).Dispose()
