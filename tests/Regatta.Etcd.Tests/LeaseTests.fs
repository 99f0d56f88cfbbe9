/// Leases end, but never early.
module Regatta.Etcd.Tests.LeaseTests

open System
open System.Diagnostics
open System.Threading
open Expecto
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Etcd.Tests.Servers
open Regatta.Etcd.Tests.Site

/// Whether the key is there, as any node says that answers.
let rec private exists (clients: EtcdClient list) key =
    task {
        try
            let! found = clients.Head.Kv.RangeAsync(RangeRequest(Key = text key), options ()).ResponseAsync
            return found.Count = 1L
        with :? RpcException when not clients.Tail.IsEmpty ->
            return! exists clients.Tail key
    }

let private expiry =
    testCase
        "a lease that is renewed survives the loss of the node that counts its time, and ends when it is not renewed any more"
        (fun () ->
            (withSites 3 (fun sites ->
                task {
                    let clients = [ for ports in sites.Leader -> new EtcdClient(ports.Etcd) ]
                    use follower = new EtcdClient(sites.Follower.Etcd)
                    let! granted = follower.Lease.LeaseGrantAsync(LeaseGrantRequest(TTL = 4L), options ()).ResponseAsync
                    let! _ = clients[1].Kv.PutAsync(PutRequest(Key = text "session", Lease = granted.ID), options ()).ResponseAsync
                    let! status = clients[0].Maintenance.StatusAsync(StatusRequest(), options ()).ResponseAsync
                    let leader = int status.Leader

                    let others =
                        [ for id in 1..3 do
                              if id <> leader then clients[id - 1] ]

                    use stream = others.Head.Lease.LeaseKeepAlive()
                    let lasted = Stopwatch.StartNew()
                    let mutable isKilled = false

                    // Three times as long as it would last by itself.
                    while lasted.Elapsed < TimeSpan.FromSeconds 12. do
                        do! stream.RequestStream.WriteAsync(LeaseKeepAliveRequest(ID = granted.ID))
                        let! _ = stream.ResponseStream.MoveNext CancellationToken.None
                        Expect.isGreaterThan stream.ResponseStream.Current.TTL 0L $"renewed after {lasted.Elapsed}"

                        if lasted.Elapsed > TimeSpan.FromSeconds 3. && not isKilled then
                            isKilled <- true
                            do! sites.Nodes[leader - 1].Kill()

                        let! isThere = exists others "session"
                        Expect.isTrue isThere $"there after {lasted.Elapsed}"

                    do! stream.RequestStream.CompleteAsync()
                    let mutable isThere = true

                    while isThere do
                        let! found = exists others "session"
                        isThere <- found

                    let! left = follower.Lease.LeaseTimeToLiveAsync(LeaseTimeToLiveRequest(ID = granted.ID), options ()).ResponseAsync
                    Expect.equal left.TTL -1L "the lease is gone with its key, at the follower site, too"

                    for client in clients do
                        (client :> IDisposable).Dispose()
                }))
                .GetAwaiter()
                .GetResult())

let private shared =
    testCase "locks of regatta.v1 and of etcd's API exclude each other, whatever the site" (fun () ->
        (SharedSites.using (fun sites ->
            task {
                let endpoint = Regatta.Client.Endpoint("127.0.0.1", sites.Follower.Clients)
                use client = new Regatta.Client.RegattaClient(Regatta.Client.ClientOptions(Endpoints = [| endpoint |]))
                use etcd = new EtcdClient(sites.Leader.Head.Etcd)
                let! held = client.Leases.LockAsync("default", text "door", 60L, CancellationToken.None)
                let! found = etcd.Kv.RangeAsync(RangeRequest(Key = held.Key), options ()).ResponseAsync
                Expect.equal [ for pair in found.Kvs -> pair.CreateRevision ] [ held.CreateRevision ] "the fencing number"
                let! lease = etcd.Lease.LeaseGrantAsync(LeaseGrantRequest(TTL = 60L), options ()).ResponseAsync
                let waiting = etcd.Lock.LockAsync(LockRequest(Name = text "door", Lease = lease.ID), options ()).ResponseAsync
                let mutable queued = 1L

                while queued < 2L do
                    let! now = etcd.Kv.RangeAsync(RangeRequest(Key = text "door/", RangeEnd = text "door0"), options ()).ResponseAsync
                    queued <- now.Count

                Expect.isFalse waiting.IsCompleted "the other one has it"
                do! held.DisposeAsync()
                let! _ = waiting
                let next = client.Leases.LockAsync("default", text "door", 60L, CancellationToken.None)
                let! _ = etcd.Lease.LeaseRevokeAsync(LeaseRevokeRequest(ID = lease.ID), options ()).ResponseAsync
                let! held = next
                Expect.isGreaterThan held.CreateRevision found.Kvs[0].CreateRevision "later holders have a higher number"
                do! held.DisposeAsync()
            }))
            .GetAwaiter()
            .GetResult())

let tests = testList "leases" [ Tier.medium expiry; shared ]
