/// Leases end, but never early.
module Regatta.EndToEnd.Tests.Etcd.LeaseTests

open System
open System.Collections.Concurrent
open System.Diagnostics
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

/// Whether the key is there, as any node says that answers.
let rec private exists (clients: EtcdClient list) key =
    task {
        try
            let! response = clients.Head.Kv.RangeAsync(RangeRequest(Key = text key), options ()).ResponseAsync
            return response.Count = 1L
        with :? RpcException when not clients.Tail.IsEmpty ->
            return! exists clients.Tail key
    }

let private expiry =
    testCase
        "a lease that is renewed survives the loss of the node that counts its time, and ends when it is not renewed any more"
        (fun () ->
            (withProcesses (3, 1) [] (fun sites ->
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
                    let stopwatch = Stopwatch.StartNew()
                    let mutable isKilled = false

                    // Three times as long as it would last by itself.
                    while stopwatch.Elapsed < TimeSpan.FromSeconds 12. do
                        do! stream.RequestStream.WriteAsync(LeaseKeepAliveRequest(ID = granted.ID))
                        let! _ = stream.ResponseStream.MoveNext CancellationToken.None
                        Expect.isGreaterThan stream.ResponseStream.Current.TTL 0L $"renewed after {stopwatch.Elapsed}"

                        if stopwatch.Elapsed > TimeSpan.FromSeconds 3. && not isKilled then
                            isKilled <- true
                            do! sites.Nodes[leader - 1].Process.Kill()

                        let! keyExists = exists others "session"
                        Expect.isTrue keyExists $"there after {stopwatch.Elapsed}"

                    do! stream.RequestStream.CompleteAsync()
                    let mutable keyExists = true

                    while keyExists do
                        let! stillExists = exists others "session"
                        keyExists <- stillExists

                    let! timeToLive =
                        follower.Lease.LeaseTimeToLiveAsync(LeaseTimeToLiveRequest(ID = granted.ID), options ()).ResponseAsync

                    Expect.equal timeToLive.TTL -1L "the lease is gone with its key, at the follower site, too"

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
                let! heldLock = client.Leases.LockAsync("default", text "door", 60L, CancellationToken.None)
                let! response = etcd.Kv.RangeAsync(RangeRequest(Key = heldLock.Key), options ()).ResponseAsync
                Expect.equal [ for pair in response.Kvs -> pair.CreateRevision ] [ heldLock.CreateRevision ] "the fencing number"
                let! lease = etcd.Lease.LeaseGrantAsync(LeaseGrantRequest(TTL = 60L), options ()).ResponseAsync
                let waiting = etcd.Lock.LockAsync(LockRequest(Name = text "door", Lease = lease.ID), options ()).ResponseAsync
                let mutable queued = 1L

                while queued < 2L do
                    let! now = etcd.Kv.RangeAsync(RangeRequest(Key = text "door/", RangeEnd = text "door0"), options ()).ResponseAsync
                    queued <- now.Count

                Expect.isFalse waiting.IsCompleted "the other one has it"
                do! heldLock.DisposeAsync()
                let! _ = waiting
                let next = client.Leases.LockAsync("default", text "door", 60L, CancellationToken.None)
                let! _ = etcd.Lease.LeaseRevokeAsync(LeaseRevokeRequest(ID = lease.ID), options ()).ResponseAsync
                let! heldLock = next
                Expect.isGreaterThan heldLock.CreateRevision response.Kvs[0].CreateRevision "later holders have a higher number"
                do! heldLock.DisposeAsync()
            }))
            .GetAwaiter()
            .GetResult())

/// The ids and TTLs of new leases; `ttl` gets their numbers from 1.
let grant (client: EtcdClient) (count: int) (ttl: int -> int64) =
    task {
        let granted = ResizeArray()

        for batch in List.chunkBySize 100 [ 1..count ] do
            let grantLease number = client.Lease.LeaseGrantAsync(LeaseGrantRequest(TTL = ttl number), options ()).ResponseAsync
            let! replies = Task.WhenAll(List.map grantLease batch)
            granted.AddRange [ for reply in replies -> reply.ID, reply.TTL ]

        return List.ofSeq granted
    }

let private order =
    atBothSites "leases are listed in the order of their grants" (fun client _ ->
        task {
            let ids = ResizeArray()

            for _ in 1..8 do
                let! granted = grant client 1 (fun _ -> 600L)
                ids.Add(fst granted.Head)

            let! all = client.Lease.LeaseLeasesAsync(LeaseLeasesRequest(), options ()).ResponseAsync
            Expect.sequenceEqual (all.Leases |> Seq.map _.ID |> Seq.filter ids.Contains) ids "the ids"
        })

/// Renews leases of 5 s as etcd's Go client does: on one stream, each after a third of its time, and at the next node after an error.
let private keepAlive (clients: EtcdClient list) (leases: ConcurrentDictionary<int64, TimeSpan>) (cancellation: CancellationToken) =
    task {
        let clock, lost = Stopwatch.StartNew(), ConcurrentDictionary<int64, TimeSpan>()
        let mutable streams = 0

        while not cancellation.IsCancellationRequested && lost.IsEmpty do
            use stream = clients[streams % clients.Length].Lease.LeaseKeepAlive(cancellationToken = cancellation)
            streams <- streams + 1

            let receiving =
                task {
                    while! stream.ResponseStream.MoveNext cancellation do
                        let answer = stream.ResponseStream.Current
                        if answer.TTL <= 0L then lost.TryAdd(answer.ID, clock.Elapsed) |> ignore
                        leases[answer.ID] <- clock.Elapsed + TimeSpan.FromSeconds(float answer.TTL / 3.)
                }

            let sending =
                task {
                    while not receiving.IsCompleted && lost.IsEmpty do
                        for lease in leases do
                            if lease.Value <= clock.Elapsed then do! stream.RequestStream.WriteAsync(LeaseKeepAliveRequest(ID = lease.Key))

                        do! Task.Delay 500
                }

            let! _ = Task.WhenAny sending
            ()

        Expect.equal lost.Count 0 $"leases lost, at {Seq.tryHead lost.Values}, with stream {streams}"
        return streams
    }

let private distant =
    Sites.test "5,000 leases of 5 s live for 10 minutes through a follower site 200 ms away, while nodes are killed" (fun () ->
        withProcesses (3, 3) [] (fun sites ->
            task {
                let random = Random Seed.current
                let clients = [ for ports in sites.Followers -> new EtcdClient(ports.Etcd) ]
                let leases = ConcurrentDictionary<int64, TimeSpan>()
                use cancellation = new CancellationTokenSource()
                // New nodes are slow until their code is compiled, and this lease is never late.
                let! first = grant clients.Head 1 (fun _ -> 3600L)
                leases[fst first.Head] <- TimeSpan.Zero
                sites.SetRoundTrip(TimeSpan.FromMilliseconds 200.)
                let renewing = keepAlive clients leases cancellation.Token

                for _ in 1..50 do
                    let! granted = grant clients.Head 100 (fun _ -> 5L)

                    for id, _ in granted do
                        leases[id] <- TimeSpan.Zero

                let stopwatch = Stopwatch.StartNew()
                let killed = ResizeArray()

                while stopwatch.Elapsed < TimeSpan.FromMinutes 10. && not renewing.IsCompleted do
                    killed.Add(random.Next sites.Nodes.Length)
                    do! sites.Restart(Seq.last killed)
                    // Longer than a lease lasts, so that each fault could end one.
                    let! _ = Task.WhenAny(renewing, Task.Delay(TimeSpan.FromSeconds 10.))
                    ()

                printfn $"""killed the nodes {String.Join(" ", killed)} (0 to 2: the leader site), seed {Seed.current}"""
                use leaderClient = new EtcdClient(sites.Leader.Head.Etcd)
                let! listing = leaderClient.Lease.LeaseLeasesAsync(LeaseLeasesRequest(), options ()).ResponseAsync
                cancellation.Cancel()
                let! streams = renewing
                Expect.equal listing.Leases.Count leases.Count $"leases at the leader site, after {streams} streams"

                for client in clients do
                    (client :> IDisposable).Dispose()
            }))

let tests = testList "leases" [ Tier.medium expiry; shared; order; Tier.long distant ]
