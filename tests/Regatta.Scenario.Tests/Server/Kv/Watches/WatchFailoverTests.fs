/// Watches, caches and listings across a forced promotion.
module Regatta.Scenario.Tests.WatchFailoverTests

open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Client
open Regatta.Client.Caching
open Regatta.Protocol
open Regatta.Testing.Sites

let private table = bytes "default"
let private everything = bytes "\000"

/// A watch of all keys, as a generated client has it.
type private Watch(node: Node, create: V1.CreateWatch) =
    let call = V1.KV.KVClient(node.V1).Watch(withTestTimeout ())
    let request = V1.CreateWatch(create, WatchId = 1L, Table = table, Key = everything, RangeEnd = everything)
    let sent = call.RequestStream.WriteAsync(V1.WatchRequest(Create = request))

    /// The next message with events, or the last one.
    member _.Next() =
        task {
            do! sent
            let! _ = call.ResponseStream.MoveNext CancellationToken.None

            while call.ResponseStream.Current.Events.Count = 0 && isNull call.ResponseStream.Current.End do
                let! _ = call.ResponseStream.MoveNext CancellationToken.None
                ()

            return call.ResponseStream.Current
        }

    member watch.Expect(expected: string list) =
        task {
            let mutable keys = []

            while keys.Length < expected.Length do
                let! message = watch.Next()
                Expect.isNull message.End $"the watch has ended after %A{keys}"
                keys <- keys @ [ for change in message.Events -> change.Kv.Key.ToStringUtf8() ]

            Expect.equal keys expected "the keys"
        }

    member watch.ExpectListAgain() =
        task {
            let! message = watch.Next()
            Expect.isEmpty message.Events "events"
            Expect.equal (enum message.End.Code) StatusCode.OutOfRange message.End.Reason
        }

let private from (position: string) (node: Node) = Watch(node, V1.CreateWatch(Position = position))

let private list (node: Node) =
    V1.KV
        .KVClient(node.V1)
        .RangeAsync(V1.RangeRequest(Table = table, Key = everything, RangeEnd = everything), withTestTimeout ())
        .ResponseAsync

/// The key of the first event of a watch through etcd's API, or "compacted".
let private firstOfEtcd (node: Node) (startRevision: int64) =
    task {
        use call = Etcd.Watch.WatchClient(node.Etcd).Watch(withTestTimeout ())
        let create = Etcd.WatchCreateRequest(Key = everything, RangeEnd = everything, StartRevision = startRevision)
        do! call.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = create))
        let! _ = call.ResponseStream.MoveNext CancellationToken.None
        let! _ = call.ResponseStream.MoveNext CancellationToken.None
        let reply = call.ResponseStream.Current
        return if reply.CompactRevision > 0L then "compacted" else reply.Events[0].Kv.Key.ToStringUtf8()
    }

/// Three sites that all have the key `before`.
let private case name (body: Fleet -> Node -> Node -> Node -> Task<unit>) =
    simulated name (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            let! ap = fleet.Follower(eu, named "ap")
            do! untilPrints "Healthy: 3 sites" (fun () -> eu.Run "status")
            do! eu.Run "kv put before 1 --wait-for us,ap" |> succeeds
            do! body fleet eu us ap
        })

let private failOver (lost: Node) (successor: Node) (key: string) =
    task {
        do! lost.Stop()
        do! runAll successor.Run [ "site promote --force --yes"; $"kv put {key} 1" ]
    }

let private lossless =
    case "that loses nothing ends no watch, whether it is open, resumes, or has only a revision" (fun _ eu us ap ->
        task {
            let! listing = list eu
            let opened = [ for node in [ us; ap ] -> from listing.Position node ]
            do! eu.Run "kv put last 1 --wait-for us,ap" |> succeeds

            for watch in opened do
                do! watch.Expect [ "last" ]

            do! failOver eu us "after"

            for watch in opened do
                do! watch.Expect [ "after" ]

            for node in [ us; ap ] do
                do! (from listing.Position node).Expect [ "last"; "after" ]
                let! key = firstOfEtcd node (int64 listing.Header.Revision + 2L)
                Expect.equal key "after" "etcd's client"
        })

let private twice =
    case "after another one keeps a position from before both, but no bare revision from between them" (fun _ eu us ap ->
        task {
            let! first = list eu
            do! failOver eu us "between"
            let! second = list us
            do! ap.WaitForRevision(int64 second.Header.Revision)
            do! failOver us ap "after"
            do! (from first.Position ap).Expect [ "between"; "after" ]
            do! (from second.Position ap).Expect [ "after" ]
            let! key = firstOfEtcd ap (int64 second.Header.Revision + 1L)
            Expect.equal key "compacted" "etcd's client"
        })

let private lossy =
    case "ends the watches that have seen a discarded write or a part of one, and no others" (fun _ eu us _ ->
        task {
            let! kept = list eu
            eu.Link.Close()

            let large (key: string) =
                Mvcc.RequestOp(RequestPut = Mvcc.RequestOp.Types.Put(Key = bytes key, Value = bytes (String.replicate 700_000 "x")))

            let request = V1.TxnRequest(Table = table)
            request.Success.AddRange [ large "lost/1"; large "lost/2" ]
            let! _ = V1.KV.KVClient(eu.V1).TxnAsync(request, withTestTimeout ()).ResponseAsync
            let! lost = list eu
            let! part = (from kept.Position eu).Next()
            Expect.isTrue part.More "the revision has more events"
            // Without an epoch these may wait for their revision, and so are open during the promotion.
            let waiting = Watch(us, V1.CreateWatch(StartRevision = lost.Header.Revision + 1UL))
            let waitingInside = Watch(us, V1.CreateWatch(StartRevision = lost.Header.Revision, SkipEvents = 1UL))
            do! failOver eu us "after"
            do! (from kept.Position us).Expect [ "after" ]

            for watch in [ from lost.Position us; from part.Position us; waiting; waitingInside ] do
                do! watch.ExpectListAgain()

            let! key = firstOfEtcd us (int64 lost.Header.Revision + 1L)
            Expect.equal key "compacted" "etcd's client"
        })

let private restored =
    case "does not carry a watch across an earlier restore" (fun fleet eu us _ ->
        task {
            let! listing = list eu
            let backups = fleet.Path "backups"
            do! runAll eu.Run [ $"backup create {backups}"; $"backup restore {backups} --replace --yes"; "kv put new 1 --wait-for us,ap" ]
            do! failOver eu us "after"
            do! (from listing.Position us).ExpectListAgain()
            let! key = firstOfEtcd us (int64 listing.Header.Revision + 1L)
            Expect.equal key "compacted" "etcd's client"
        })

let private library =
    case "that loses nothing keeps the watch, the session and the cache of a .NET client" (fun _ eu us _ ->
        task {
            use client = newClient (ClientOptions.Of $"{eu.Endpoint},{us.Endpoint}")
            use! cache = client.CacheAsync("default", "", (fun entry -> entry.Text), CacheOptions(), CancellationToken.None)
            let! listing = client.Table("default").ListAsync("", CancellationToken.None)
            use changes = client.Table("default").WatchAsync("", listing.Position, CancellationToken.None).GetAsyncEnumerator()
            let next = changes.MoveNextAsync().AsTask()
            do! failOver eu us "after"
            let! _ = next
            Expect.equal [ for change in changes.Current.Changes -> change.Key ] [ "after" ] "the watch"
            let! entry = client.Table("default").GetAsync("after", CancellationToken.None)
            Expect.isNotNull entry "a read in the session"
            do! until "the cache has the new key" (fun () -> Task.FromResult(cache.Snapshot.ContainsKey "after"))
        })

let private pages =
    case "that loses nothing lets a listing over HTTP go on" (fun _ eu us _ ->
        task {
            do! eu.Run "kv put second 1 --wait-for us,ap" |> succeeds
            let! first = http.GetStringAsync $"{eu.Rest}/v1/kv/default?limit=1"
            let cursor = System.Text.Json.JsonElement.Parse(first).GetProperty("next_cursor").GetString()
            do! failOver eu us "after"
            let! second = http.GetStringAsync $"{us.Rest}/v1/kv/default?limit=1&cursor={cursor}"
            Expect.stringContains second "second" "the next page"
        })

let tests = testList "a forced promotion" [ lossless; twice; lossy; restored; library; pages ]
