namespace Regatta.Chaos.Releases

open System
open System.Threading.Tasks
open Regatta.Chaos
open Regatta.Chaos.Operators
open Regatta.Testing
open Regatta.Testing.Nodes

/// A site of three nodes and two sites of one, each of which may lead. Every pair of nodes has its own links. Clients connect directly.
type RingSites private (regatta: string, ports: Map<NodeId, Ports>, proxies: Ports list, links: Links, journal: Journal) =
    static let nodeIds: NodeId list = [ for site, node in [ 0, 0; 0, 1; 0, 2; 1, 0; 2, 0 ] -> { Site = site; Node = node } ]
    static let pairs = List.allPairs nodeIds nodeIds |> List.filter (fun (source, target) -> source <> target)
    static let nodesOf (site: int) = nodeIds |> List.filter (fun nodeId -> nodeId.Site = site)

    static let link (source: NodeId, target: NodeId) =
        { From = (if source.Site = target.Site then Node source else LinkSource.Follower source)
          To = target }

    /// Traffic is light, so optimizing hot methods and spinning would take more processor time than they save.
    static let runtimeSettings =
        [ "DOTNET_TieredPGO=0"; "DOTNET_TC_CallCountThreshold=2000"; "DOTNET_ThreadPool_UnfairSemaphoreSpinLimit=0" ]

    let start (nodeId: NodeId) data () =
        let proxy target = $"127.0.0.1:{links.Port(link (nodeId, target))}"
        let replication target = $"127.0.0.1:{ports[target].Replication}"
        let peers = [ for peer in nodesOf nodeId.Site -> if peer = nodeId then $"127.0.0.1:{ports[nodeId].Raft}" else proxy peer ]
        let routes = [ for remote in List.except (nodesOf nodeId.Site) nodeIds -> $"{replication remote}={proxy remote}" ]

        let options =
            [ $"--site-name={NodeId.siteName nodeId.Site}"
              "--replication.connect-to=" + String.concat "," routes
              $"--etcd.listen={ports[nodeId].Etcd}={Flags.table}"
              "--raft.election-timeout=500ms"
              "--disk.low-water-bytes=64MiB"
              if nodeId.Site > 0 then
                  "--replication.leader-address=" + String.concat "," [ for node in nodesOf 0 -> $"http://{replication node}" ] ]

        let node = Launch.node (if nodeId.Site = 0 then "leader" else "follower") (nodeId.Node + 1) data ports[nodeId] peers options
        // In a separate session, so that Ctrl-C reaches only the run.
        { node with Regatta = regatta; Prefix = "setsid" :: "env" :: runtimeSettings }

    let hosts =
        ports
        |> Map.map (fun nodeId _ ->
            let storage = Shared(new TempDirectory())
            new Host(nodeId, storage, start nodeId (Host.DataDirectoryOf storage), 0, journal))

    let channels = ports |> Map.map (fun _ p -> Channels.withTimeouts p.Clients None, Channels.withTimeouts p.Etcd None)
    let mutable isolated: NodeId list = []
    let cutLinks () = pairs |> List.filter (fun (a, b) -> List.contains a isolated <> List.contains b isolated) |> List.map link

    /// Creates directories and links, without starting nodes.
    static member Open(regatta: string, toxiproxy: Uri, journal: Journal) =
        task {
            let ports = Map [ for nodeId in nodeIds -> nodeId, Ports.Take() ]
            let proxies = [ for _ in pairs -> Ports.Take() ]

            let route (source: NodeId, target: NodeId) (proxy: Ports) =
                link (source, target), proxy.Base, (if source.Site = target.Site then ports[target].Raft else ports[target].Replication)

            let! links = Links.Open(toxiproxy, List.map2 route pairs proxies)
            return new RingSites(regatta, ports, proxies, links, journal)
        }

    member _.Journal = journal
    member _.Nodes = nodeIds
    member _.NodesOf(site: int) = nodesOf site
    member _.Hosts = hosts
    /// The site that was promoted last.
    member val LeaderSite = 0 with get, set
    member _.V1(nodeId: NodeId) = (fst channels[nodeId]).Current.Invoker

    /// The nodes of the leader site that can reach its majority.
    member sites.LeaderNodes =
        match List.except isolated (nodesOf sites.LeaderSite) with
        | [] -> nodesOf sites.LeaderSite
        | connected -> connected

    member sites.Endpoint(nodeId: NodeId) : Endpoint =
        { Site = nodeId.Site
          Name = NodeId.name nodeId
          Port = ports[nodeId].Clients
          V1 = sites.V1 nodeId
          Clock = System.TimeProvider.System
          Etcd = Map [ Flags.table, (snd channels[nodeId]).Current.Invoker ] }

    /// Disconnects these nodes from all others, and ends the previous partition.
    member _.Isolate(nodes: NodeId list) : Task =
        task {
            let before = cutLinks ()
            isolated <- nodes

            for link in cutLinks () do
                do! links.Cut link

            for link in before do
                do! links.Restore link
        }

    /// Repeats a call until it returns a value. If it never does, that is a finding, and TimeoutException ends the run.
    member _.WaitFor<'a>(what: string, call: unit -> Task<'a option>) : Task<'a> =
        task {
            let! result = Wait.until journal what call
            return result |> Option.defaultWith (fun () -> raise (TimeoutException what))
        }

    /// Repeats a call until it succeeds.
    member sites.Retry<'a>(what: string, call: unit -> Task<'a>) : Task<'a> =
        let attempt () =
            task {
                let! result = call ()
                return Some result
            }

        sites.WaitFor<'a>(what, attempt)

    interface IDisposable with
        member _.Dispose() =
            let owned: IDisposable list =
                [ for nodeId in nodeIds do
                      yield! [ fst channels[nodeId] :> IDisposable; snd channels[nodeId] :> IDisposable; hosts[nodeId]; ports[nodeId] ]
                  yield links
                  yield! Seq.cast proxies ]

            owned |> List.iter _.Dispose()
