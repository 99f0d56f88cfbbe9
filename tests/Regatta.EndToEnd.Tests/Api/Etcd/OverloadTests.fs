/// Real nodes get more writes, reads, renewals and health checks than they can serve.
module Regatta.EndToEnd.Tests.Etcd.OverloadTests

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Grpc.Health.V1
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Etcd.Site

let private table = bytes "default"
let private holderCount, ttlSeconds = 900, 15L

/// Counts the outcomes of calls by their kind, and owns their connections. Thread-safe.
type private Clients() =
    let outcomes = ConcurrentDictionary<string * StatusCode, int>()
    let channels = ConcurrentQueue<Channels.ChannelSet>()

    member _.Connect(node: Node) =
        let channel = dial node.Ports.Clients None
        channels.Enqueue channel
        channel.Current.Invoker

    member _.Outcomes = Map [ for pair in outcomes.ToArray() -> pair.Key, pair.Value ]

    member _.Call(kind: string, call: CallOptions -> Task) =
        task {
            let! status = statusOf (call (CallOptions(deadline = deadlineIn (TimeSpan.FromSeconds 10.))))
            outcomes.AddOrUpdate((kind, status), 1, fun _ count -> count + 1) |> ignore
            return status
        }

    /// Repeats a call, with a pause of so many milliseconds after each.
    member clients.Repeat(kind: string, pause: float, stop: CancellationToken, call: CallOptions -> Task) : Task =
        task {
            while not stop.IsCancellationRequested do
                let! _ = clients.Call(kind, call)
                do! sleep pause
        }

    interface IDisposable with
        member _.Dispose() = channels |> Seq.iter _.Dispose()

let private grant (node: CallInvoker) (ttl: int64) =
    task {
        let! lease =
            V1Ext.Leases.LeasesClient(node).GrantAsync(V1Ext.GrantLeaseRequest(Table = table, TtlSeconds = ttl), withTestTimeout ())

        return V1Ext.LeaseRequest(Table = table, Id = lease.Id)
    }

let private renew (node: CallInvoker) (lease: V1Ext.LeaseRequest) (options: CallOptions) : Task =
    V1Ext.Leases.LeasesClient(node).RenewAsync(lease, options).ResponseAsync

let private put (node: CallInvoker) (key: string) (options: CallOptions) : Task =
    V1.KV.KVClient(node).PutAsync(V1.PutRequest(Table = table, Key = bytes key, Value = bytes (String('v', 4000))), options).ResponseAsync

let private scan (node: CallInvoker) (options: CallOptions) : Task =
    V1.KV.KVClient(node).RangeAsync(V1.RangeRequest(Table = table, Key = bytes "a", RangeEnd = bytes "z"), options).ResponseAsync

let private check (node: CallInvoker) (options: CallOptions) : Task =
    Health.HealthClient(node).CheckAsync(HealthCheckRequest(), options).ResponseAsync

/// Renews as the .NET client does: after a third of the TTL, and soon after a failure.
let private hold (clients: Clients) (node: CallInvoker) (lease: V1Ext.LeaseRequest) (stop: CancellationToken) : Task =
    task {
        let interval = float ttlSeconds * 1000. / 3.
        do! sleep (interval * Random.Shared.NextDouble())

        while not stop.IsCancellationRequested do
            let! status = clients.Call("holder", renew node lease)
            do! sleep (if status = StatusCode.OK then interval else 200.)
    }

let private flood (clients: Clients) (node: Node) (lease: V1Ext.LeaseRequest) (stop: CancellationToken) =
    [ for kind, call in [ "scan", scan; "renewal flood", (fun node -> renew node lease); "check flood", check ] do
          let connection = clients.Connect node
          for _ in 1..50 -> clients.Repeat(kind, 0., stop, call connection)
      let connection = clients.Connect node
      for key in 1..100 -> clients.Repeat("put", 0., stop, put connection $"key{key}") ]

let private termOf (node: Node) =
    task {
        let! status = Etcd.Maintenance.MaintenanceClient(node.Etcd).StatusAsync(Etcd.StatusRequest(), withTestTimeout ())
        return status.RaftTerm
    }

/// Completes when a lease that nobody renews has ended. Its TTL is longer than the holders', so theirs would have ended, too.
let private waitForExpiry (node: CallInvoker) =
    task {
        let! lease = grant node (ttlSeconds + 5L)
        let read () = statusOf (V1Ext.Leases.LeasesClient(node).GetAsync(lease, withTestTimeout ()).ResponseAsync)
        do! eventually "a lease that is not renewed has ended" ((=) StatusCode.NotFound) read
    }

let private overload (sites: Sites) =
    task {
        use clients = new Clients()
        use stop = new CancellationTokenSource()
        moveLeader sites.Leader 1
        let leader, running = sites.Nodes.Head, ResizeArray<Task>()

        let connections =
            [| for node in sites.Nodes do
                   for _ in 1..10 -> clients.Connect node |]

        let! flooded = grant connections[0] 1000L

        for holders in Seq.chunkBySize 100 (seq { 1..holderCount }) do
            let! leases = Task.WhenAll [ for _ in holders -> grant connections[0] ttlSeconds ]

            for holder, lease in Array.zip holders leases do
                running.Add(hold clients connections[holder % connections.Length] lease stop.Token)

        let! termBefore = termOf leader

        for node in sites.Nodes do
            running.Add(clients.Repeat("probe", 200., stop.Token, check (clients.Connect node)))
            running.AddRange(flood clients node flooded stop.Token)

        try
            do! waitForExpiry (clients.Connect leader)
        finally
            stop.Cancel()

        do! Task.WhenAll running

        let statusesOf kind =
            [ for other, status in clients.Outcomes.Keys do
                  if other = kind then status ]

        Expect.contains (statusesOf "holder") StatusCode.OK "a holder has renewed its lease"
        Expect.isFalse (List.contains StatusCode.NotFound (statusesOf "holder")) $"a holder has lost its lease: %A{clients.Outcomes}"
        Expect.equal (statusesOf "probe") [ StatusCode.OK ] "the answers to health checks beside the flood"
        let! termAfter = termOf leader
        Expect.equal termAfter termBefore "the table's Raft term"

        for node in sites.Nodes do
            do! put (clients.Connect node) "after" (withTestTimeout ())
    }

let private survives =
    Sites.test "floods end no lease that is renewed, fail no health check, and cause no election" (fun () ->
        withProcesses (3, 1) [] overload)

/// The floods saturate this process, which also carries the links between other tests' sites.
let tests = testList "overload" [ Tier.medium (testSequenced survives) ]
