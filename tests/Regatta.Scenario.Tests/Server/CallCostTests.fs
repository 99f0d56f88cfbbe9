/// What a call allocates must not depend on what else the node holds. See docs/performance.md#what-a-call-costs.
module Regatta.Scenario.Tests.CallCostTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Health.V1
open Regatta.Protocol
open Regatta.Testing.Sites

/// By the client and the node together. The simulator's process runs one test at a time.
let private allocatedBy (work: unit -> Task) =
    task {
        let before = GC.GetTotalAllocatedBytes true
        do! work ()
        return GC.GetTotalAllocatedBytes true - before
    }

/// The least of several tries, so that a background loop in one of them does not count.
let private costOf (call: unit -> Task) =
    task {
        let mutable least = Int64.MaxValue

        for _ in 1..7 do
            let! bytes = allocatedBy call
            least <- min least bytes

        return least
    }

/// No call may cost 2 kB and a twentieth more after `grow` than before.
let private expectSameCost (calls: (string * (unit -> Task)) list) (grow: unit -> Task) =
    task {
        let before = ResizeArray()

        for _, call in calls do
            let! bytes = costOf call
            before.Add bytes

        do! grow ()

        for (name, call), small in Seq.zip calls before do
            let! large = costOf call
            Expect.isLessThan large (small + small / 20L + 2_000L) $"bytes of {name}, which took {small} before"
    }

let private openWatch (node: Node) (key: string) =
    task {
        let call = Etcd.Watch.WatchClient(node.Etcd).Watch()
        do! call.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = Etcd.WatchCreateRequest(Key = bytes key)))
        let! _ = call.ResponseStream.MoveNext CancellationToken.None
        Expect.isTrue call.ResponseStream.Current.Created "the watch is open"
        return call
    }

let private callsOfOneTable (node: Node) : (string * (unit -> Task)) list =
    let kv, etcd = V1.KV.KVClient node.V1, Etcd.KV.KVClient node.Etcd
    let table, key = bytes "default", bytes "key"
    let txn = Etcd.TxnRequest()
    txn.Success.Add(Etcd.RequestOp(RequestPut = Etcd.PutRequest(Key = key)))

    [ "a put", (fun () -> kv.PutAsync(V1.PutRequest(Table = table, Key = key, Value = key)).ResponseAsync)
      "a get", (fun () -> kv.RangeAsync(V1.RangeRequest(Table = table, Key = key)).ResponseAsync)
      "a range", (fun () -> etcd.RangeAsync(Etcd.RangeRequest(Key = key, RangeEnd = bytes "l")).ResponseAsync)
      "a transaction", (fun () -> etcd.TxnAsync(txn).ResponseAsync)
      "a delete", (fun () -> etcd.DeleteRangeAsync(Etcd.DeleteRangeRequest(Key = bytes "missing")).ResponseAsync)
      "etcd's status", (fun () -> Etcd.Maintenance.MaintenanceClient(node.Etcd).StatusAsync(Etcd.StatusRequest()).ResponseAsync)
      "a table's health", (fun () -> Health.HealthClient(node.V1).CheckAsync(HealthCheckRequest(Service = "default")).ResponseAsync) ]

let private createTables (node: Node) : Task =
    task {
        for number in 1..50 do
            let! _ = V1.Tables.TablesClient(node.V1).CreateAsync(V1.CreateTableRequest(Name = $"other{number}"), withTestTimeout ())
            ()
    }

let private amongTables =
    onlySimulated "a call to one table costs the same among 50 other tables" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let atFollower = [ for name, call in callsOfOneTable follower -> $"{name} at a follower site", call ]

            do!
                expectSameCost (callsOfOneTable leader @ atFollower) (fun () ->
                    task {
                        do! createTables leader
                        do! untilPrints "other50" (fun () -> follower.Run "table list")
                        // New tables are polled often for a while.
                        do! sleep 6_000.
                    })
        })

let private amongWatchesAndLeases =
    onlySimulated "calls, status and top cost the same among 500 watches and 500 leases" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let site = V1Ext.Site.SiteClient node.V1
            let watches = ResizeArray()

            let add (number: int) =
                task {
                    let! watch = openWatch node $"other/{number}"
                    watches.Add watch
                    let! _ = Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 3_600L))
                    ()
                }

            let calls: (string * (unit -> Task)) list =
                [ "status", (fun () -> site.HealthAsync(V1Ext.HealthRequest()).ResponseAsync)
                  "top", (fun () -> site.HotKeysAsync(V1Ext.HotKeysRequest()).ResponseAsync)
                  "/readyz", (fun () -> node.IsReady()) ]

            do! add 0

            do!
                expectSameCost (callsOfOneTable node @ calls) (fun () ->
                    task {
                        for number in 1..500 do
                            do! add number
                    })

            watches |> Seq.iter _.Dispose()
        })

let private healthWatches =
    onlySimulated "a health watch of the node costs the same among 50 other tables" (fun fleet ->
        task {
            let! node = fleet.Leader()

            let bytesPerWatchAndSecond () =
                task {
                    let second () = sleep 1_000.
                    let! idle = costOf second
                    let calls = [ for _ in 1..100 -> Health.HealthClient(node.V1).Watch(HealthCheckRequest()) ]

                    for call in calls do
                        let! _ = call.ResponseStream.MoveNext CancellationToken.None
                        Expect.equal call.ResponseStream.Current.Status HealthCheckResponse.Types.ServingStatus.Serving "the status"

                    let! watched = costOf second
                    calls |> List.iter _.Dispose()
                    return (watched - idle) / 100L
                }

            let! small = bytesPerWatchAndSecond ()
            do! createTables node
            let! large = bytesPerWatchAndSecond ()
            Expect.isLessThan large (small + 1_000L) $"bytes a second, after {small} with one table"
        })

let tests = testList "cost of calls" [ amongTables; amongWatchesAndLeases; healthWatches ]
