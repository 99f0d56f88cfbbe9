/// What the streams of etcd's API promise: progress notifications, whole revisions, renewals, and an end without a leader.
module Regatta.EndToEnd.Tests.Etcd.StreamTests

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

let private next (stream: IAsyncStreamReader<'a>) =
    task {
        let! hasMore = stream.MoveNext CancellationToken.None
        Expect.isTrue hasMore "the stream goes on"
        return stream.Current
    }

let private create (key: string) (start: int64) = WatchRequest(CreateRequest = WatchCreateRequest(Key = text key, StartRevision = start))
let private progressRequest () = WatchRequest(ProgressRequest = WatchProgressRequest())
let private isProgress (answer: WatchResponse) = answer.WatchId = -1L && not answer.Created

let private put (client: EtcdClient) (key: string) (value: string) =
    task {
        let! reply = client.Kv.PutAsync(PutRequest(Key = text key, Value = text value), options ()).ResponseAsync
        return reply.Header.Revision
    }

let private progress =
    atBothSites "a progress notification follows exactly the events up to its revision, under writes" (fun client prefix ->
        task {
            let keys = [| for number in 0..2 -> $"{prefix}{number}" |]
            let! first = put client $"{prefix}start" ""
            let written = ConcurrentBag<string * int64>()
            use writing = new CancellationTokenSource()

            let write key =
                task {
                    while not writing.IsCancellationRequested do
                        let! revision = put client key (String('v', 2000))
                        written.Add(key, revision)
                }

            let writers = Array.map write keys
            use stream = client.Watch.Watch(options ())
            let answers, floors = ResizeArray<WatchResponse>(), ResizeArray<int64>()

            try
                // Each round adds a watch that must catch up, before the request or just after it. Watch n has the key n modulo 3.
                for round in 0..29 do
                    let! floor = put client $"{prefix}floor" ""
                    floors.Add floor
                    let requests = [ create keys[round % 3] first; progressRequest () ]

                    for request in (if round % 2 = 0 then requests else List.rev requests) do
                        do! stream.RequestStream.WriteAsync request

                    let mutable isAnswered = false

                    while not isAnswered do
                        let! answer = next stream.ResponseStream
                        answers.Add answer
                        isAnswered <- isProgress answer
            finally
                writing.Cancel()

            let! _ = Task.WhenAll writers
            let notifications = answers |> Seq.indexed |> Seq.filter (snd >> isProgress)

            for (position, notification), floor in Seq.zip notifications floors do
                let revision, before = notification.Header.Revision, answers.GetRange(0, position)
                Expect.isGreaterThanOrEqual revision floor "it covers the write before the request"

                for id in before |> Seq.filter _.Created |> Seq.map _.WatchId do
                    let sent =
                        [ for answer in before.FindAll(fun candidate -> candidate.WatchId = id) do
                              for event in answer.Events -> event.Kv.ModRevision ]

                    let due =
                        [ for key, at in written do
                              if key = keys[int id % 3] && at <= revision then at ]

                    Expect.equal sent (List.sort due) $"the events of watch {id} before the notification of revision {revision}"
        })

let private sameKey =
    atBothSites "watches of one key each get all events, with their own id, filter and previous values" (fun client prefix ->
        task {
            use stream = client.Watch.Watch(options ())
            let wantsPrevious id = id % 3L = 1L
            let wantsPuts id = id % 4L <> 2L

            for id in 0L .. 11L do
                let request = create prefix 0L
                request.CreateRequest.PrevKv <- wantsPrevious id
                if not (wantsPuts id) then request.CreateRequest.Filters.Add WatchCreateRequest.Types.FilterType.Noput
                do! stream.RequestStream.WriteAsync request
                let! created = next stream.ResponseStream
                Expect.equal (created.Created, created.WatchId) (true, id) "the watch is created"

            // All at once, so that several revisions share a message.
            let values = [ for number in 1..200 -> String('v', number) ]
            let! revisions = Task.WhenAll(List.map (put client prefix) values)
            let! deleted = client.Kv.DeleteRangeAsync(DeleteRangeRequest(Key = text prefix), options ()).ResponseAsync
            let history = List.sort ((0L, "") :: (deleted.Header.Revision, "") :: List.zip (List.ofArray revisions) values)
            let received = Array.init 12 (fun _ -> ResizeArray())

            while received |> Array.exists (Seq.forall (fun (revision, _, _) -> revision < deleted.Header.Revision)) do
                let! answer = next stream.ResponseStream

                for event in answer.Events do
                    let previous = if isNull event.PrevKv then "" else event.PrevKv.Value.ToStringUtf8()
                    received[int answer.WatchId].Add(event.Kv.ModRevision, event.Kv.Value.ToStringUtf8(), previous)

            for id in 0L .. 11L do
                let expected =
                    [ for (_, previous), (revision, value) in List.pairwise history do
                          if wantsPuts id || value = "" then revision, value, (if wantsPrevious id then previous else "") ]

                Expect.sequenceEqual received[int id] expected $"the events of watch {id}"
        })

let private periodic =
    simulatedSites
        "a watch without events is told the newest revision, again and again, at api.progress-interval"
        [ "--api.progress-interval"; "100ms" ]
        (fun sites ->
            task {
                use client = new EtcdClient(sites.Follower.Etcd)
                use stream = client.Watch.Watch(options ())

                do!
                    stream.RequestStream.WriteAsync(
                        WatchRequest(CreateRequest = WatchCreateRequest(Key = text "idle", ProgressNotify = true))
                    )

                let! created = next stream.ResponseStream

                // The stream's deadline has room for only six notifications at the default interval.
                for _ in 1..10 do
                    let! written = put client "other" ""
                    let mutable reported = 0L

                    while reported < written do
                        let! answer = next stream.ResponseStream
                        Expect.equal (answer.WatchId, answer.Events.Count) (created.WatchId, 0) "a notification of the watch"
                        reported <- answer.Header.Revision

                    Expect.equal reported written "the reported revision"
            })

let private compacted =
    Sites.test "a watch from the compacted revision gets its events without the previous values, which are compacted" (fun () ->
        withSites 1 (fun sites ->
            task {
                use client = new EtcdClient(sites.Follower.Etcd)
                let! _ = put client "key" "first"
                let! second = put client "key" "second"
                let! _ = put client "key" "third"
                let! _ = client.Kv.CompactAsync(CompactionRequest(Revision = second), options ()).ResponseAsync

                for ports in [ sites.Leader.Head; sites.Follower ] do
                    use watcher = new EtcdClient(ports.Etcd)
                    use stream = watcher.Watch.Watch(options ())
                    let request = WatchCreateRequest(Key = text "key", StartRevision = second, PrevKv = true)
                    do! stream.RequestStream.WriteAsync(WatchRequest(CreateRequest = request))
                    let previous = ResizeArray<string option>()

                    while previous.Count < 2 do
                        let! answer = next stream.ResponseStream
                        previous.AddRange [ for event in answer.Events -> Option.ofObj event.PrevKv |> Option.map _.Value.ToStringUtf8() ]

                    Expect.sequenceEqual previous [ None; Some "second" ] "the previous values"
            }))

let private future =
    atBothSites "there is no progress notification while a watch waits for a future revision" (fun client prefix ->
        task {
            let! now = put client prefix ""
            use stream = client.Watch.Watch(options ())

            for request in [ create prefix (now + 1_000_000L); progressRequest (); create prefix now ] do
                do! stream.RequestStream.WriteAsync request

            let! first = next stream.ResponseStream
            let! second = next stream.ResponseStream
            let! third = next stream.ResponseStream
            Expect.equal (first.Created, second.Created, third.Events.Count) (true, true, 1) "two watches, and the event of the second"
        })

let private observe =
    atBothSites "Election.Observe shows every proclaimed value" (fun client prefix ->
        task {
            let! won = client.Election.CampaignAsync(CampaignRequest(Name = text prefix, Value = text "0"), options ()).ResponseAsync
            use observed = client.Election.Observe(LeaderRequest(Name = text prefix), options ())
            let! _ = next observed.ResponseStream
            let proclaim number = client.Election.ProclaimAsync(ProclaimRequest(Leader = won.Leader, Value = text $"{number}"), options ())
            let! replies = Task.WhenAll [ for number in 1..100 -> (proclaim number).ResponseAsync ]

            let waiting =
                client.Election.CampaignAsync(CampaignRequest(Name = text prefix, Value = text "next"), options ()).ResponseAsync

            for number, _ in Seq.zip [ 1..100 ] replies |> Seq.sortBy (fun (_, reply) -> reply.Header.Revision) do
                let! observation = next observed.ResponseStream
                Expect.equal (observation.Kv.Value.ToStringUtf8()) $"{number}" "in the order of the revisions"

            let! _ = client.Election.ResignAsync(ResignRequest(Leader = won.Leader), options ()).ResponseAsync
            let! _ = waiting
            let! observation = next observed.ResponseStream
            Expect.equal (observation.Kv.Value.ToStringUtf8()) "next" "the next leader"
        })

let private queue =
    atBothSites "waiters get a lock in the order of their keys, also when one between them leaves" (fun client prefix ->
        task {
            let! leases = LeaseTests.grant client 30 (fun _ -> 600L)
            let name = prefix.TrimEnd '/'
            let all = RangeRequest(Key = text prefix, RangeEnd = text $"{name}0", CountOnly = true)
            let calls = ResizeArray<AsyncUnaryCall<LockResponse>>()

            for id, _ in leases do
                calls.Add(client.Lock.LockAsync(LockRequest(Name = text name, Lease = id), options ()))
                let mutable queued = 0L

                while queued < int64 calls.Count do
                    let! now = client.Kv.RangeAsync(all, options ()).ResponseAsync
                    queued <- now.Count

            // The second one reads the queue for the others. Its successor must not take its departure for a release.
            calls[1].Dispose()
            calls[10].Dispose()
            let staying = calls |> List.ofSeq |> List.removeAt 10 |> List.removeAt 1

            for number, call in List.indexed staying do
                let! heldLock = call.ResponseAsync

                let first =
                    RangeRequest(Key = all.Key, RangeEnd = all.RangeEnd, Limit = 1L, SortTarget = RangeRequest.Types.SortTarget.Create)

                let! actual = client.Kv.RangeAsync(first, options ()).ResponseAsync
                Expect.equal actual.Kvs[0].Key heldLock.Key "the holder has the oldest key"
                Expect.all (List.skip (number + 1) staying) (fun later -> not later.ResponseAsync.IsCompleted) "the others wait"
                let! _ = client.Lock.UnlockAsync(UnlockRequest(Key = heldLock.Key), options ()).ResponseAsync
                ()
        })

/// One at a time these renewals would take 400 s, and the stream's deadline is 60 s.
let private distant =
    simulatedSites "2,000 renewals on one stream are answered in order, through a follower site 200 ms away" [] (fun sites ->
        task {
            use leaderClient = new EtcdClient(sites.Leader.Head.Etcd)
            use followerClient = new EtcdClient(sites.Follower.Etcd)
            let! leases = LeaseTests.grant leaderClient 2_000 (fun number -> 1000L * int64 number)
            let requestedLeases = List.insertAt 1_000 (77L, 0L) leases
            sites.SetRoundTrip(TimeSpan.FromMilliseconds 200.)
            use stream = followerClient.Lease.LeaseKeepAlive(options ())

            let sending =
                task {
                    for id, _ in requestedLeases do
                        do! stream.RequestStream.WriteAsync(LeaseKeepAliveRequest(ID = id))

                    do! stream.RequestStream.CompleteAsync()
                }

            for id, ttl in requestedLeases do
                let! renewed = next stream.ResponseStream
                Expect.equal (renewed.ID, (renewed.TTL + 999L) / 1000L) (id, ttl / 1000L) "the lease, and its own time"

            do! sending
            let! hasMore = stream.ResponseStream.MoveNext CancellationToken.None
            Expect.isFalse hasMore "the stream ends with its requests"
        })

let private timedOut =
    simulatedSites
        "a write that times out with an unknown outcome ends with a status that etcd's Go client does not repeat"
        []
        (fun sites ->
            task {
                use followerClient = new EtcdClient(sites.Follower.Etcd)
                let! _ = put followerClient "key" "first"
                sites.SetRoundTrip(TimeSpan.FromSeconds 20.)

                try
                    // Without a deadline of the client, api.default-deadline ends the call.
                    let! _ = followerClient.Kv.PutAsync(PutRequest(Key = text "key", Value = text "second")).ResponseAsync
                    failtest "the write was answered"
                with :? RpcException as e ->
                    Expect.equal (e.StatusCode, e.Status.Detail) (StatusCode.Unknown, "etcdserver: request timed out") "the status"
            })

let private monotonic =
    simulatedSites "at a distant follower site a serializable read is not older than the linearizable read before it" [] (fun sites ->
        task {
            use leaderClient = new EtcdClient(sites.Leader.Head.Etcd)
            use followerClient = new EtcdClient(sites.Follower.Etcd)
            sites.SetRoundTrip(TimeSpan.FromMilliseconds 40.)
            use writing = new CancellationTokenSource()

            let writer =
                task {
                    while not writing.IsCancellationRequested do
                        let! _ = put leaderClient "busy" ""
                        ()
                }

            try
                for _ in 1..50 do
                    let! first = followerClient.Kv.RangeAsync(RangeRequest(Key = text "busy"), options ()).ResponseAsync

                    let! second =
                        followerClient.Kv.RangeAsync(RangeRequest(Key = text "busy", Serializable = true), options ()).ResponseAsync

                    Expect.isGreaterThanOrEqual second.Header.Revision first.Header.Revision "the revisions"
            finally
                writing.Cancel()

            do! writer
        })

let private requireLeaderOptions () =
    let headers = Metadata()
    headers.Add("hasleader", "true")
    let usual = options ()
    usual.WithHeaders headers

let private expectNoLeader (description: string) (call: Task) =
    task {
        try
            do! call
            failtest $"{description} has succeeded"
        with :? RpcException as e ->
            Expect.equal (e.StatusCode, e.Status.Detail) (StatusCode.Unavailable, "etcdserver: no leader") description
    }

/// Opens streams with and without `hasleader`, loses the leader, and checks that only the former end.
let private loseLeader (client: EtcdClient) (checkRenewals: AsyncDuplexStreamingCall<_, _> -> Task<unit>) (lose: unit -> Task) =
    task {
        let! now = put client "key" ""
        use watch = client.Watch.Watch(requireLeaderOptions ())
        use patient = client.Watch.Watch(options ())
        use renewals = client.Lease.LeaseKeepAlive(requireLeaderOptions ())
        do! renewals.RequestStream.WriteAsync(LeaseKeepAliveRequest(ID = 1L))
        let! _ = next renewals.ResponseStream

        for stream in [ watch; patient ] do
            do! stream.RequestStream.WriteAsync(create "other" 0L)
            let! _ = next stream.ResponseStream
            ()

        do! lose ()
        do! expectNoLeader "the watch" (next watch.ResponseStream)
        do! checkRenewals renewals
        let local = RangeRequest(Key = text "key", Serializable = true)
        do! expectNoLeader "a new call" (client.Kv.RangeAsync(local, requireLeaderOptions ()).ResponseAsync)
        do! patient.RequestStream.WriteAsync(progressRequest ())
        let! answer = next patient.ResponseStream
        Expect.equal answer.Header.Revision now "a watch without the metadata goes on"
    }

let private leaderless =
    Sites.test "without a majority, calls with hasleader end, and members that are down keep their names" (fun () ->
        withProcesses (3, 1) [] (fun sites ->
            task {
                use client = new EtcdClient(sites.Leader.Head.Etcd)
                let members () = client.Cluster.MemberListAsync(MemberListRequest(), options ()).ResponseAsync
                let! before = members ()

                let expectRenewalsEnd (renewals: AsyncDuplexStreamingCall<_, _>) =
                    expectNoLeader "the renewals" (next renewals.ResponseStream)

                do!
                    loseLeader client expectRenewalsEnd (fun () ->
                        Task.WhenAll [ for node in sites.Nodes[1..2] -> node.Process.Kill() :> Task ])

                let! after = members ()
                Expect.equal after.Members before.Members "names and URLs"
                let health path = HttpTests.get sites.Leader.Head path |> fst

                Expect.equal
                    (List.map health [ "/health"; "/readyz"; "/health?serializable=true"; "/livez" ])
                    [ 503; 503; 200; 200 ]
                    "health"

                use follower = new EtcdClient(sites.Follower.Etcd)

                let! _ =
                    follower.Kv.RangeAsync(RangeRequest(Key = text "key", Serializable = true), requireLeaderOptions ()).ResponseAsync

                ()
            }))

let private cutOff =
    Sites.test "with etcd.has-leader global, calls with hasleader end at a follower site that is cut off" (fun () ->
        withProcesses (1, 1) [ "--etcd.has-leader"; "global" ] (fun sites ->
            task {
                use client = new EtcdClient(sites.Follower.Etcd)
                // The staleness is unknown until the first probe is answered.
                do! HttpTests.waitForHealthy sites.Follower

                // Forwarded renewals need no leader here: only a failed one ends their stream.
                let continues (renewals: AsyncDuplexStreamingCall<_, LeaseKeepAliveResponse>) =
                    task {
                        use another = client.Lease.LeaseKeepAlive(requireLeaderOptions ())

                        for stream in [ renewals; another ] do
                            do! stream.RequestStream.CompleteAsync()
                            let! hasMore = stream.ResponseStream.MoveNext CancellationToken.None
                            Expect.isFalse hasMore "the renewals end with their requests, without an error"
                    }

                do! loseLeader client continues (fun () -> sites.Nodes.Head.Process.Kill())
            }))

let tests =
    testList
        "streams"
        [ progress
          sameKey
          future
          observe
          queue
          Tier.medium (testList "sites" [ periodic; compacted; distant; timedOut; monotonic; leaderless; cutOff ]) ]
