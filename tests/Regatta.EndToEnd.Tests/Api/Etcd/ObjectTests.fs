/// A table under the load of Kubernetes' apiserver: objects are written by compare, listed in pages at one revision and watched from there, and
/// some end with a lease. Meanwhile nodes of both sites are killed.
module Regatta.EndToEnd.Tests.Etcd.ObjectTests

open System
open System.Collections.Concurrent
open System.Collections.Generic
open System.Diagnostics
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

/// All keys of the test are in this range, so every revision of the table has an event there.
let private first, private last = text "/registry/", text "/registry0"
let private endKey = text "/registry/end"

/// What all watches and lists have shown.
type private Observations() =
    member val Events = ConcurrentDictionary<int64, Event list>()

    /// The revision of each list, and the mod revisions of its objects in the order of their keys.
    member val Lists = ConcurrentBag<int64 * int64 list>()

    member val Acknowledged = ConcurrentBag<int64 * ByteString>()

/// Reads all pages of one revision. Returns that revision, and whether the table had the end key by then.
let private list (client: EtcdClient) (observations: Observations) (limit: int64) =
    task {
        let modRevisions = List<int64>()
        let mutable revision, count = 0L, 0L
        let mutable next = Some first
        let mutable hasEndKey = false

        while next.IsSome do
            let request = RangeRequest(Key = next.Value, RangeEnd = last, Limit = limit, Revision = revision)
            let! page = client.Kv.RangeAsync(request, options ()).ResponseAsync

            if revision = 0L then
                revision <- page.Header.Revision
                count <- page.Count

            modRevisions.AddRange(page.Kvs |> Seq.map _.ModRevision)
            if page.Kvs |> Seq.exists (fun pair -> pair.Key = endKey) then hasEndKey <- true

            next <- if page.More then Some(ByteString.CopyFrom [| yield! page.Kvs[page.Kvs.Count - 1].Key; 0uy |]) else None

        Expect.equal (int64 modRevisions.Count) count $"the pages at revision {revision} have as many objects as the first one said"
        observations.Lists.Add(revision, List.ofSeq modRevisions)
        return revision, hasEndKey
    }

/// Watches until the last event, from `start` or, if that is 0, from the revision of a list. When a node is lost it goes on at another one.
let private follow (clients: EtcdClient array) (observations: Observations) (random: Random) limit (start: int64) =
    task {
        let mutable reached = start - 1L
        let mutable isOver = false

        while not isOver do
            let client = clients[random.Next clients.Length]

            try
                if start = 0L && (reached < 0L || random.Next 4 = 0) then
                    let! revision, hasEndKey = list client observations limit
                    Expect.isGreaterThanOrEqual revision reached "a linearizable list is not older than what was watched"
                    reached <- revision
                    // A watch from this revision would never see the end key.
                    isOver <- hasEndKey

                use watch = client.Watch.Watch()
                let create = WatchCreateRequest(Key = first, RangeEnd = last, StartRevision = reached + 1L, PrevKv = true)
                do! watch.RequestStream.WriteAsync(WatchRequest(CreateRequest = create))
                let mutable isRunning = not isOver

                while isRunning do
                    let! hasNext = watch.ResponseStream.MoveNext CancellationToken.None
                    isRunning <- hasNext

                    if hasNext then
                        let answer = watch.ResponseStream.Current
                        Expect.isFalse answer.Canceled $"watching after revision {reached}: {answer.CancelReason}"

                        for revision, events in answer.Events |> Seq.groupBy _.Kv.ModRevision do
                            Expect.equal revision (reached + 1L) "no revision is missed or comes twice"
                            let events = List.ofSeq events

                            Expect.equal
                                events
                                (observations.Events.GetOrAdd(revision, events))
                                $"all watches see the same at revision {revision}"

                            reached <- revision

                            if events |> List.exists (fun event -> event.Kv.Key = endKey) then
                                isOver <- true
                                isRunning <- false
            with
            | :? RpcException as error when isNodeLossError error -> ()
            // If the connection breaks during WriteAsync, gRPC does not wrap the error.
            | :? IO.IOException -> ()
    }

/// How often an object was written since it was created.
let private counter (pair: KeyValue option) =
    match pair with
    | Some pair -> int (pair.Value.ToStringUtf8())
    | None -> 0

let private compare key revision =
    Compare(Key = key, Target = Compare.Types.CompareTarget.Mod, Result = Compare.Types.CompareResult.Equal, ModRevision = revision)

/// One object at a time is created, counted up or deleted, always by compare.
let private write (clients: EtcdClient array) (observations: Observations) (random: Random) objects (isOver: unit -> bool) =
    task {
        let mutable lease = 0L

        while not (isOver ()) do
            let client = clients[random.Next clients.Length]

            try
                if lease = 0L then
                    let! granted = client.Lease.LeaseGrantAsync(LeaseGrantRequest(TTL = 3L), options ()).ResponseAsync
                    lease <- granted.ID

                let isEvent = random.Next 10 = 0
                let key = text (if isEvent then $"/registry/events/{Guid.NewGuid():N}" else $"/registry/pods/{random.Next objects:D5}")
                let! response = client.Kv.RangeAsync(RangeRequest(Key = key), options ()).ResponseAsync
                let present = Seq.tryHead response.Kvs
                let request = TxnRequest()
                request.Compare.Add(compare key (present |> Option.map _.ModRevision |> Option.defaultValue 0L))

                request.Success.Add(
                    match present with
                    | Some _ when random.Next 10 = 0 -> RequestOp(RequestDeleteRange = DeleteRangeRequest(Key = key))
                    | _ ->
                        let value = text (string (counter present + 1))
                        RequestOp(RequestPut = PutRequest(Key = key, Value = value, Lease = (if isEvent then lease else 0L)))
                )

                request.Failure.Add(RequestOp(RequestRange = RangeRequest(Key = key)))
                let! answer = client.Kv.TxnAsync(request, options ()).ResponseAsync
                if answer.Succeeded then observations.Acknowledged.Add(answer.Header.Revision, key)
            with
            | :? RpcException as error when isNodeLossError error -> ()
            | :? RpcException as error when error.Status.Detail = "etcdserver: requested lease not found" -> lease <- 0L
    }

/// Replays the events: each fits the state before it, no update was lost, and the lists show the table as it was.
let private check (observations: Observations) =
    let state = SortedDictionary<string, KeyValue>(StringComparer.Ordinal)
    let lists = observations.Lists |> Seq.groupBy fst |> dict
    let final = Seq.max observations.Events.Keys

    for revision in 2L .. final do
        for event in observations.Events[revision] do
            let key = event.Kv.Key.ToStringUtf8()
            let before = if state.ContainsKey key then Some state[key] else None
            Expect.equal (Option.ofObj event.PrevKv) before $"the record before revision {revision}"

            if event.Type = Event.Types.EventType.Delete then
                state.Remove key |> ignore
            else
                let count = counter before

                if event.Kv.Key <> endKey then
                    Expect.equal (int (event.Kv.Value.ToStringUtf8())) (count + 1) $"no update of {key} is lost at revision {revision}"

                state[key] <- event.Kv

        if lists.ContainsKey revision then
            for _, modRevisions in lists[revision] do
                Expect.equal modRevisions [ for pair in state.Values -> pair.ModRevision ] $"the list at revision {revision}"

    for revision, key in observations.Acknowledged do
        Expect.isTrue
            (observations.Events[revision] |> List.exists (fun event -> event.Kv.Key = key))
            $"the write of revision {revision} is there"

let private load =
    testCase
        "objects are listed, watched and updated by compare while nodes are killed: no event missed or doubled, no list torn"
        (fun () ->
            let time, objects, watchers, limit = Scale.pick 8 600, Scale.pick 200 10_000, Scale.pick 12 100, int64 (Scale.pick 50 500)

            (withProcesses (3, 1) [] (fun sites ->
                task {
                    let connect (ports: Ports) = new EtcdClient(ports.Etcd)
                    let leader = sites.Leader |> List.map connect |> Array.ofList
                    let follower = [| connect sites.Follower |]
                    let observations = Observations()
                    let random number = Random(Seed.current + number)
                    let clock = Stopwatch.StartNew()
                    let isOver () = clock.Elapsed.TotalSeconds > float time

                    let watches =
                        [ for number in 1..watchers ->
                              follow (if number % 2 = 0 then leader else follower) observations (random number) limit 0L ]

                    let writers =
                        [ for number in 1..8 ->
                              write (if number % 4 = 0 then follower else leader) observations (random -number) objects isOver ]

                    let kills = random 0

                    while not (isOver ()) do
                        do! sites.Restart(kills.Next sites.Nodes.Length)

                    let! _ = Task.WhenAll writers
                    let! _ = leader[0].Kv.PutAsync(PutRequest(Key = endKey), options ()).ResponseAsync
                    let! _ = Task.WhenAll watches
                    // After a kill, a watcher can come back this late.
                    do! follow follower observations (random 0) limit 0L
                    // Since nothing was compacted, all events are still there.
                    do! follow leader observations (random 0) limit 2L
                    check observations

                    printfn
                        $"{observations.Events.Count} revisions, {observations.Lists.Count} lists, {observations.Acknowledged.Count} acknowledged writes"

                    for client in Array.append leader follower do
                        (client :> IDisposable).Dispose()
                }))
                .GetAwaiter()
                .GetResult())

let tests = testList "objects" [ load ]
