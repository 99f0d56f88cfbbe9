namespace Regatta.Simulator.Liveness

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos.Operators
open Regatta.Client
open Regatta.Protocol
open Regatta.Simulator
open Regatta.Testing.Simulation

/// One call of a probe. Its answer has the revision that the leader site had at its start.
type Attempt = { Answer: Answer; Problem: string option }

/// Clients that keep calling, and record what they get: plain gRPC at each node, and our .NET client with all endpoints of each site.
type Probes(fleet: Fleet, oracle: Oracle) =
    /// In seconds. A read is current if it has all writes that were acknowledged so long before it.
    static let maxLag = 5.0

    let journal, random = fleet.Journal, fleet.World.Scheduler.Random
    let table, key = Calls.bytes Layout.permanentTable, Calls.bytes "probe"
    let stop = new CancellationTokenSource()
    let acknowledged = List<float * uint64> [ -infinity, 0UL ]

    let lag (began: float) (revision: uint64) =
        let _, due = acknowledged |> Seq.findBack (fun (time, _) -> time < began - maxLag)
        if revision < due then Some $"it has revision {revision}, not {due}" else None

    let leaderRevision () = (Seq.last (oracle.Lineage.SegmentsOf Layout.permanentTable)).Last.Revision

    /// Repeats a call that returns a revision.
    let repeat (pause: float) (call: unit -> Task<uint64>) =
        let attempts = List<Attempt>()

        task {
            while not stop.IsCancellationRequested do
                let began, due = journal.Seconds, leaderRevision ()

                let record problem =
                    attempts.Add
                        { Answer = journal.Answer("a probe", Layout.permanentTable, due, began)
                          Problem = problem }

                try
                    let! revision = call ()
                    record (lag began revision)
                with
                | :? RpcException as e -> record (Some $"{e.StatusCode}: {e.Status.Detail}")
                | e -> record (Some e.Message)

                do! fleet.Sleep(pause * (0.5 + random.NextDouble()))
        }
        |> ignore

        attempts

    let writer (pause: float) (put: V1.PutRequest -> Task<V1.PutResponse>) =
        repeat pause (fun () ->
            task {
                let! reply = put (V1.PutRequest(Table = table, Key = key))
                acknowledged.Add((journal.Seconds, reply.Header.Revision))
                return reply.Header.Revision
            })

    let reader consistency (range: V1.RangeRequest -> Task<V1.RangeResponse>) =
        repeat 1.0 (fun () ->
            task {
                let! reply = range (V1.RangeRequest(Table = table, Key = key, Consistency = consistency))
                return reply.Header.Revision
            })

    /// Starts another watch only if one did not begin, or was compacted. The client must mend all other failures.
    let watcher (kv: KeyValueCalls) =
        let seen, failure = ref 0UL, ref None

        task {
            while failure.Value.IsNone do
                let before = seen.Value

                try
                    let messages = kv.WatchAsync(V1.CreateWatch(Table = table, Key = key), stop.Token).GetAsyncEnumerator()

                    while! messages.MoveNextAsync() do
                        seen.Value <- messages.Current.Header.Revision
                with
                | :? RegattaException as e when seen.Value = before || e.Status = StatusCode.OutOfRange -> do! fleet.Sleep 0.5
                | e -> failure.Value <- Some e
        }
        |> ignore

        repeat 1.0 (fun () -> failure.Value |> Option.fold (fun _ e -> Task.FromException<uint64> e) (Task.FromResult seen.Value))

    let ofNode (node: Node) =
        let kv = V1.KV.KVClient(fleet.EndpointOf(node).V1)
        let options () = Calls.withDeadline fleet.World.Clock 5.0 fleet.Tokens.Admin

        {| Writes = writer 3.0 (fun request -> kv.PutAsync(request, options ()).ResponseAsync)
           Reads = reader V1.Consistency.Local (fun request -> kv.RangeAsync(request, options ()).ResponseAsync) |}

    /// Each has its own client, so that none profits from the failover of another.
    let ofSite (site: Site) =
        let connect name =
            let urls = [ for node in Seq.randomShuffleWith random site.Nodes -> $"http://{node.Endpoint}" ]
            let nodes = ClientOptions.Of(String.concat "," urls).Endpoints
            site.NewClient($"%s{name} at {site.Name}").Connect(ClientOptions(Endpoints = nodes, Token = fleet.Tokens.Admin)).Kv

        let reads consistency (kv: KeyValueCalls) = reader consistency (fun request -> kv.RangeAsync(request, stop.Token))
        let writes (kv: KeyValueCalls) = writer 1.0 (fun request -> kv.PutAsync(request, stop.Token))

        [ "G12 client writes", writes (connect "writer")
          "G12 client reads", reads V1.Consistency.Local (connect "reader")
          "G12 client global reads", reads V1.Consistency.Global (connect "global reader")
          "G12 client watches", watcher (connect "watcher") ]

    let nodes = readOnlyDict [ for node in fleet.Nodes -> node, ofNode node ]
    let sites = readOnlyDict [ for site in fleet.Sites -> site, ofSite site ]

    member _.Writes(node: Node) = nodes[node].Writes
    member _.Reads(node: Node) = nodes[node].Reads

    /// By the name of their check.
    member _.Clients(site: Site) = sites[site]

    /// What a node says about its health now.
    member _.HealthOf(node: Node) = journal.Answer(node.Name, Layout.permanentTable, leaderRevision (), journal.Seconds)

    member _.Stop() = stop.CancelAsync()
