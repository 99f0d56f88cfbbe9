namespace Regatta.Chaos.Operators

open System
open System.Collections.Generic
open System.Net.Sockets
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Toxiproxy

/// Three sites of one node, each of which may lead. A site has one address for all others, so a fault of its link hits them all.
type Deployment private (regatta: string, ports: (Ports * Ports) list, links: Links, journal: Journal) =
    static let nodeOf site : NodeId = { Site = site; Node = 0 }
    static let link site = { From = OtherSites; To = nodeOf site }
    let address site = $"http://127.0.0.1:{links.Port(link site)}"
    /// The site that each one follows at the first start of its directory.
    let upstreams = [| None; Some 0; Some 0 |]
    let undos = List<unit -> Task<unit>>()
    let channels = List<IDisposable>()
    let etcdPorts (main: Ports, extra: Ports) = List.zip Layout.tables [ main.Etcd; extra.Etcd ]

    let start site data () =
        let main = fst ports[site]

        let options =
            [ "--memberlist.cluster-name", NodeId.siteName site
              "--replication.advertise-address", address site
              "--etcd.listen", String.concat "," [ for table, port in etcdPorts ports[site] -> $"{port}={table}" ]
              "--disk.low-water-bytes", "64MiB"
              for leader in Option.toList upstreams[site] do
                  "--replication.leader-address", address leader ]
            |> List.collect (fun (name, value) -> [ name; value ])

        let command = if upstreams[site].IsSome then "follower" else "leader"
        // In a separate session, so that Ctrl-C reaches only the run.
        { Launch.node command 1 data main [ $"127.0.0.1:{main.Raft}" ] options with
            Regatta = regatta
            Prefix = [ "setsid" ] }

    let hosts =
        [ for site in 0 .. ports.Length - 1 do
              let storage = Shared(new TempDirectory())
              new Host(nodeOf site, storage, start site (Host.DataDirectoryOf storage), 0, journal) ]

    let connect port =
        let channelSet = Channels.withTimeouts port None
        channels.Add channelSet
        channelSet.Current.Invoker

    let endpoints =
        [ for site, (main, extra) in List.indexed ports ->
              { Site = site
                Name = $"site {site}"
                Port = main.Clients
                V1 = connect main.Clients
                Clock = TimeProvider.System
                Etcd = Map [ for table, port in etcdPorts (main, extra) -> table, connect port ] } ]

    /// Creates directories and links, without starting nodes.
    static member Open(regatta: string, toxiproxy: Uri, journal: Journal) =
        task {
            let ports = List.init 3 (fun _ -> Ports.Take(), Ports.Take())
            let! links = Links.Open(toxiproxy, ports |> List.mapi (fun site (main, extra) -> link site, extra.Base, main.Replication))
            return new Deployment(regatta, ports, links, journal)
        }

    member _.Regatta = regatta
    member _.Hosts = hosts
    member _.Endpoints = endpoints

    /// Starts the site's node if it does not run, and waits until clients can connect, whether it is ready or not.
    member _.Start(site: int) : Task =
        hosts[site].Start()

        Wait.until journal $"the port for clients of site {site}" (fun () ->
            task {
                use client = new TcpClient()

                try
                    do! client.ConnectAsync("127.0.0.1", endpoints[site].Port)
                    return Some()
                with :? SocketException ->
                    hosts[site].CheckExit()
                    return if hosts[site].IsRunning then None else Some()
            })

    /// Empties the directory of a stopped site, which then starts as a follower site.
    member _.Wipe(site: int, leader: int) =
        hosts[site].Wipe()
        upstreams[site] <- Some leader

    member _.Cut(site: int) =
        task {
            do! links.Cut(link site)
            undos.Add(fun () -> links.Restore(link site))
        }

    /// Limits what each connection to the site carries back, in kB/s.
    member _.Throttle(site: int, rate: int64) =
        task {
            let! undo = links.AddToxic(link site, Downstream, Toxic.Bandwidth rate, 1.0)
            undos.Add undo
        }

    /// Ends all faults of links.
    member _.Heal() =
        task {
            for undo in List.ofSeq undos do
                do! undo ()

            undos.Clear()
        }

    interface IDisposable with
        member _.Dispose() =
            for channel in channels do
                channel.Dispose()

            for host in hosts do
                (host :> IDisposable).Dispose()

            (links :> IDisposable).Dispose()

            for main, extra in ports do
                (main :> IDisposable).Dispose()
                (extra :> IDisposable).Dispose()
