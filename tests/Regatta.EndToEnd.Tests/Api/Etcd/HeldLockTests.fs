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

let private noCancellation = CancellationToken.None
let private table = Servers.text Launch.table
let private connect (endpoints: string) = new RegattaClient(LongTimeouts.options endpoints)

/// Runs a test with the address of a node, and a relay to it.
let private withNode name (body: string -> Relay -> Task<unit>) =
    taskCase name (fun () ->
        Site.SharedSites.using (fun sites ->
            task {
                let port = sites.Leader.Head.Clients
                use relay = new Relay()
                relay.ForwardTo(Some port)
                do! body $"http://127.0.0.1:{port}" relay
            }))

let private stallRelay (relay: Relay) = relay.Delay(TimeSpan.FromHours 1.)

let private repeated =
    withNode "a cancelled call does not take the lock from its repetition" (fun node _ ->
        task {
            let lockName = Servers.text "repeated"
            use client = connect node

            use channel =
                GrpcChannel.ForAddress(node, GrpcChannelOptions(HttpHandler = new Net.Http.SocketsHttpHandler(UseProxy = false)))

            let! first = client.Leases.LockAsync(Launch.table, lockName, 60L, noCancellation)
            let! lease = client.Leases.GrantAsync(Launch.table, 60L, noCancellation)
            let requestLock () = Leases.LeasesClient(channel).LockAsync(LockRequest(Table = table, Name = lockName, Lease = lease.Id))

            let queue () =
                client.Kv.RangeAsync(RangeRequest(Table = table, Key = lockName, RangeEnd = Servers.text "repeated0"), noCancellation)

            let abandoned = requestLock ()

            while! task { let! current = queue () in return current.Count < 2L } do
                ()

            let! before = queue ()
            abandoned.Dispose()

            // The node has these after the cancellation, on the same connection.
            for _ in 1..10 do
                let! _ = KV.KVClient(channel).PutAsync(PutRequest(Table = table, Key = Servers.text "other")).ResponseAsync
                ()

            use repetition = requestLock ()
            do! first.DisposeAsync()
            let! heldLock = repetition.ResponseAsync
            Expect.equal heldLock.CreateRevision (before.Kvs |> Seq.map _.CreateRevision |> Seq.max) "the key was never deleted"
        })

let private lost =
    withNode "a lock is lost when its time is over, though a renewal still waits, and a callback may give it back" (fun _ relay ->
        task {
            let lockName = Servers.text "lost"
            // Deadlines go over the wire: it begins now.
            let clock = FakeTimeProvider DateTimeOffset.UtcNow
            let endpoints = (ClientOptions.Of relay.Address).Endpoints
            use client = new RegattaClient(ClientOptions(Endpoints = endpoints, Clock = clock, Timeout = TimeSpan.FromMinutes 1.))
            let! heldLock = client.Leases.LockAsync(Launch.table, lockName, 300L, noCancellation)
            use _ = heldLock.Lost.Register(fun () -> heldLock.DisposeAsync().AsTask().GetAwaiter().GetResult())
            stallRelay relay
            clock.Advance(TimeSpan.FromSeconds 299.)
            Expect.isFalse heldLock.Lost.IsCancellationRequested "not before"
            clock.Advance(TimeSpan.FromSeconds 1.)
            Expect.isTrue heldLock.Lost.IsCancellationRequested "before the node ends the lease"
        })

let private renewed =
    withNode "a lease with a short time is renewed at another node if one is silent" (fun node relay ->
        task {
            use client = connect $"{relay.Address},{node}"
            use other = connect node
            use! lease = client.Leases.KeepAsync(Launch.table, 24L, noCancellation)
            stallRelay relay
            let mutable minTtl = Int64.MaxValue
            let mutable remainingTtl = minTtl

            // Fails when the lease has ended.
            while remainingTtl <= minTtl do
                minTtl <- remainingTtl
                do! Task.Delay(TimeSpan.FromMilliseconds 100., TimeProvider.System)
                let! current = other.Leases.GetAsync(Launch.table, lease.Id, noCancellation)
                remainingTtl <- current.LeftSeconds

            Expect.isFalse lease.Lost.IsCancellationRequested "not lost"
        })

let private free =
    withNode "the wait for a lock begins when a node has answered, and the session has the lock's revision" (fun node relay ->
        task {
            let lockName = Servers.text "free"
            use warm = connect node
            // A node's first lock takes longer than later ones.
            let! first = warm.Leases.LockAsync(Launch.table, lockName, 60L, noCancellation)
            do! first.DisposeAsync()
            stallRelay relay
            let session = Session.Begin()
            let endpoints = (ClientOptions.Of $"{relay.Address},{node}").Endpoints
            let wait = TimeSpan.FromSeconds 3.

            use client =
                new RegattaClient(ClientOptions(Endpoints = endpoints, Session = session, ConnectTimeout = wait, Timeout = 10. * wait))

            let! heldLock = client.Leases.TryLockAsync(Launch.table, lockName, 60L, wait, noCancellation)
            Expect.isNotNull heldLock "it is free"
            Expect.isNotEmpty session.Token "reads wait for what earlier holders have written"
            do! (nonNull heldLock).DisposeAsync()
        })

let tests = testList "locks of the .NET client" [ repeated; lost; Tier.medium renewed; free ]
