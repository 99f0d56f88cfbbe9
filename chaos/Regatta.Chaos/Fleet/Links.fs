namespace Regatta.Chaos

open System
open System.Net.Http
open System.Threading
open System.Threading.Tasks
open Regatta.Toxiproxy

/// The users of a link to a node.
type LinkSource =
    | Clients
    /// Other nodes of the same site: Raft's messages, snapshots and other calls between nodes.
    | Node of NodeId
    /// A follower site's requests: replication, probes, snapshots and forwarded writes.
    | Follower of NodeId
    /// All other sites, if they know the node by one address.
    | OtherSites

/// A link to one node, with its own proxy.
type Link = { From: LinkSource; To: NodeId }

module Link =
    let name link =
        let from =
            match link.From with
            | Clients -> "clients"
            | Node node -> NodeId.name node
            | Follower node -> NodeId.name node
            | OtherSites -> "sites"

        $"{from}>{NodeId.name link.To}"

/// All links of a run and their faults, on a Toxiproxy server. Thread-safe.
type Links private (http: HttpClient, client: ToxiproxyClient, ports: Map<Link, int>, canReset: bool) =
    static let orFail what (call: Task<Result<'a, ToxiproxyError>>) =
        task {
            match! call with
            | Ok value -> return value
            | Error error -> return failwith $"Toxiproxy refused to %s{what}: {error.Status} {error.Message}"
        }

    /// Tries the toxic on a disabled proxy. Toxiproxy 2.1 does not have it.
    static let hasResetPeer (client: ToxiproxyClient) =
        task {
            let probe: NewProxy = { Name = "probe"; Listen = "127.0.0.1:0"; Upstream = "127.0.0.1:1"; Enabled = false }
            let! _ = orFail "make a proxy" (client.CreateProxyAsync(probe, CancellationToken.None))

            match! client.AddToxicAsync(probe.Name, NewToxic.on Upstream (Toxic.ResetPeer 0L), CancellationToken.None) with
            | Ok _ -> return true
            | Error error when error.Message.Contains "invalid toxic type" -> return false
            | Error error -> return failwith $"Toxiproxy refused to add a toxic: {error.Status} {error.Message}"
        }

    let mutable toxicCount = 0
    let gate = new SemaphoreSlim(1, 1)
    let cuts = Collections.Generic.Dictionary<Link, int>()

    let cutsOf link =
        match cuts.TryGetValue link with
        | true, count -> count
        | _ -> 0


    /// Creates a proxy with its own port for each link. Disabled proxies release their ports, so these must be outside the system's
    /// ephemeral range.
    static member Open(server: Uri, upstreams: (Link * int * int) list) =
        task {
            let http = new HttpClient(new SocketsHttpHandler(UseProxy = false))
            let client = ToxiproxyClient(http, server)
            do! orFail "reset" (client.ResetAsync CancellationToken.None)
            let! existing = orFail "list proxies" (client.ProxiesAsync CancellationToken.None)

            for old in existing.Keys do
                do! orFail $"delete {old}" (client.DeleteProxyAsync(old, CancellationToken.None))

            for link, listen, port in upstreams do
                let proxy: NewProxy =
                    { Name = Link.name link
                      Listen = $"127.0.0.1:{listen}"
                      Upstream = $"127.0.0.1:{port}"
                      Enabled = true }

                let! _ = orFail $"make {proxy.Name}" (client.CreateProxyAsync(proxy, CancellationToken.None))
                ()

            let! canReset = hasResetPeer client
            return new Links(http, client, Map [ for link, listen, _ in upstreams -> link, listen ], canReset)
        }

    /// The address of a node for a link.
    member _.Port(link: Link) = ports[link]

    /// Whether the server has the toxic reset_peer.
    member _.CanReset = canReset

    member _.All = ports.Keys |> List.ofSeq

    /// Closes all connections and refuses new ones. A link that is cut twice must be restored twice.
    member _.Cut(link: Link) =
        task {
            do! gate.WaitAsync()

            try
                cuts[link] <- 1 + cutsOf link

                if cuts[link] = 1 then
                    let! _ = orFail "disable a proxy" (client.UpdateProxyAsync(Link.name link, ProxyChange.disable, CancellationToken.None))
                    ()
            finally
                gate.Release() |> ignore
        }

    member _.Restore(link: Link) =
        task {
            do! gate.WaitAsync()

            try
                cuts[link] <- cuts[link] - 1

                if cuts[link] = 0 then
                    let! _ = orFail "enable a proxy" (client.UpdateProxyAsync(Link.name link, ProxyChange.enable, CancellationToken.None))
                    ()
            finally
                gate.Release() |> ignore
        }

    /// Adds a toxic; returns the function that removes it.
    member _.AddToxic(link: Link, stream: Stream, toxic: Toxic, toxicity: float) =
        task {
            let name = $"toxic-{Interlocked.Increment &toxicCount}"

            let added: NewToxic = { Name = Some name; Toxic = toxic; Stream = stream; Toxicity = float32 toxicity }

            let! _ = orFail "add a toxic" (client.AddToxicAsync(Link.name link, added, CancellationToken.None))
            return fun () -> orFail "remove a toxic" (client.RemoveToxicAsync(Link.name link, name, CancellationToken.None))
        }

    interface IDisposable with
        member _.Dispose() =
            gate.Dispose()
            http.Dispose()
