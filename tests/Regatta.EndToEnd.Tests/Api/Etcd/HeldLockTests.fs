/// Locks of the .NET client while nodes do not answer.
module Regatta.EndToEnd.Tests.Etcd.HeldLockTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Net.Client
open Microsoft.Extensions.Time.Testing
open Regatta.Client
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Testing
open Regatta.Testing.Nodes

let private none = CancellationToken.None
let private table = Servers.text Launch.table
let private connect (endpoints: string) = new RegattaClient(Patient.options endpoints)

/// Runs a test with the address of a node, and a relay to it.
let private withNode name (body: string -> Relay -> Task<unit>) =
    testCaseTask name (fun () ->
        Site.SharedSites.using (fun sites ->
            task {
                let port = sites.Leader.Head.Clients
                use relay = new Relay()
                relay.LeadTo(Some port)
                do! body $"http://127.0.0.1:{port}" relay
            }))

let private silence (relay: Relay) = relay.Delay(TimeSpan.FromHours 1.)

let private repeated =
    withNode "a cancelled call does not take the lock from its repetition" (fun node _ ->
        task {
            let door = Servers.text "repeated"
            use client = connect node

            use channel =
                GrpcChannel.ForAddress(node, GrpcChannelOptions(HttpHandler = new Net.Http.SocketsHttpHandler(UseProxy = false)))

            let! first = client.Leases.LockAsync(Launch.table, door, 60L, none)
            let! lease = client.Leases.GrantAsync(Launch.table, 60L, none)
            let ask () = Leases.LeasesClient(channel).LockAsync(LockRequest(Table = table, Name = door, Lease = lease.Id))
            let queue () = client.Kv.RangeAsync(RangeRequest(Table = table, Key = door, RangeEnd = Servers.text "repeated0"), none)
            let abandoned = ask ()

            while! task { let! now = queue () in return now.Count < 2L } do
                ()

            let! before = queue ()
            abandoned.Dispose()

            // The node has these after the cancellation, on the same connection.
            for _ in 1..10 do
                let! _ = KV.KVClient(channel).PutAsync(PutRequest(Table = table, Key = Servers.text "other")).ResponseAsync
                ()

            use repetition = ask ()
            do! first.DisposeAsync()
            let! held = repetition.ResponseAsync
            Expect.equal held.CreateRevision (before.Kvs |> Seq.map _.CreateRevision |> Seq.max) "the key was never deleted"
        })

let private lost =
    withNode "a lock is lost when its time is over, though a renewal still waits, and a callback may give it back" (fun _ relay ->
        task {
            let door = Servers.text "lost"
            // Deadlines go over the wire: it begins now.
            let clock = FakeTimeProvider DateTimeOffset.UtcNow
            let endpoints = (ClientOptions.Of relay.Address).Endpoints
            use client = new RegattaClient(ClientOptions(Endpoints = endpoints, Clock = clock, Timeout = TimeSpan.FromMinutes 1.))
            let! held = client.Leases.LockAsync(Launch.table, door, 300L, none)
            use _ = held.Lost.Register(fun () -> held.DisposeAsync().AsTask().GetAwaiter().GetResult())
            silence relay
            clock.Advance(TimeSpan.FromSeconds 299.)
            Expect.isFalse held.Lost.IsCancellationRequested "not before"
            clock.Advance(TimeSpan.FromSeconds 1.)
            Expect.isTrue held.Lost.IsCancellationRequested "before the node ends the lease"
        })

let private renewed =
    withNode "a lease with a short time is renewed at another node if one is silent" (fun node relay ->
        task {
            use client = connect $"{relay.Address},{node}"
            use other = connect node
            use! lease = client.Leases.KeepAsync(Launch.table, 24L, none)
            silence relay
            let mutable least = Int64.MaxValue
            let mutable left = least

            // Fails when the lease has ended.
            while left <= least do
                least <- left
                do! Task.Delay(TimeSpan.FromMilliseconds 100., TimeProvider.System)
                let! now = other.Leases.GetAsync(Launch.table, lease.Id, none)
                left <- now.LeftSeconds

            Expect.isFalse lease.Lost.IsCancellationRequested "not lost"
        })

let private free =
    withNode "the wait for a lock begins when a node has answered, and the session has the lock's revision" (fun node relay ->
        task {
            let door = Servers.text "free"
            use warm = connect node
            // A node's first lock takes longer than later ones.
            let! first = warm.Leases.LockAsync(Launch.table, door, 60L, none)
            do! first.DisposeAsync()
            silence relay
            let session = Session.Begin()
            let endpoints = (ClientOptions.Of $"{relay.Address},{node}").Endpoints
            let wait = TimeSpan.FromSeconds 3.

            use client =
                new RegattaClient(ClientOptions(Endpoints = endpoints, Session = session, ConnectTimeout = wait, Timeout = 10. * wait))

            let! held = client.Leases.TryLockAsync(Launch.table, door, 60L, wait, none)
            Expect.isNotNull held "it is free"
            Expect.isNotEmpty session.Token "reads wait for what earlier holders have written"
            do! (nonNull held).DisposeAsync()
        })

let tests = testList "locks of the .NET client" [ repeated; lost; renewed; free ]
