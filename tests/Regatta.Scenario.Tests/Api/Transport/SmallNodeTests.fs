/// Floods of large replies at nodes with the heap of a 192 MiB container.
module Regatta.Scenario.Tests.SmallNodeTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private noCancellation = CancellationToken.None
let private table = bytes "default"
let private megabyte = ByteString.CopyFrom(Array.zeroCreate<byte> 1_000_000)
let private rangeStart = bytes "k"
let private rangeEnd = bytes "l"

let startSmall (site: Node list) (options: string list) =
    task {
        site.Head.Prefix <- [ "env"; $"DOTNET_GCHeapHardLimit={144 <<< 20:x}" ]
        do! site.Head.Start options
        return site.Head
    }

/// Writes values of a megabyte in one revision, and returns it.
let private fill (node: Node) (count: int) =
    task {
        let txn = Etcd.TxnRequest()

        txn.Success.AddRange
            [ for key in 1..count -> Etcd.RequestOp(RequestPut = Etcd.PutRequest(Key = bytes $"k{key}", Value = megabyte)) ]

        let! reply = Etcd.KV.KVClient(node.Etcd).TxnAsync(txn, withTestTimeout ())
        return reply.Header.Revision
    }

/// Makes the calls at once, each on a connection of its own. They may be refused for load, but one more call must then succeed.
let private flood (description: string) (node: Node) (port: int) (count: int) (call: CallInvoker -> Task) =
    task {
        let callOnce _ =
            task {
                use channel = dial port None
                return! fullStatusOf (call channel.Current.Invoker)
            }

        let! outcomes = Task.WhenAll(Array.init count callOnce)
        Expect.isFalse (node.Log.Contains "OutOfMemory") $"{description}: {node.Log}"

        for status in outcomes do
            Expect.contains
                [ StatusCode.OK; StatusCode.ResourceExhausted; StatusCode.Unavailable ]
                status.StatusCode
                $"{description}: {status}"

        let! alone = callOnce 0
        Expect.equal alone.StatusCode StatusCode.OK $"{description}, afterwards: {alone}"
    }

let private receive (replies: IAsyncStreamReader<'reply>) (count: 'reply -> int) (expected: int) =
    task {
        let mutable received = 0

        while received < expected do
            let! isOpen = replies.MoveNext noCancellation
            Expect.isTrue isOpen "the stream is open"
            received <- received + count replies.Current

        Expect.equal received expected "records"
    }

let private etcdWatches (count: int) (revision: int64) (previous: bool) (invoker: CallInvoker) : Task =
    task {
        use call = Etcd.Watch.WatchClient(invoker).Watch(withTestTimeout ())
        let create = Etcd.WatchCreateRequest(Key = rangeStart, RangeEnd = rangeEnd, StartRevision = revision, PrevKv = previous)

        for _ in 1..count do
            do! call.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = create))

        do! receive call.ResponseStream (fun (reply: Etcd.WatchResponse) -> reply.Events.Count) (10 * count)
    }

let private nativeWatches (count: int) (revision: int64) (invoker: CallInvoker) : Task =
    task {
        use call = V1.KV.KVClient(invoker).Watch(withTestTimeout ())

        for id in 1..count do
            let create =
                V1.CreateWatch(WatchId = int64 id, Table = table, Key = rangeStart, RangeEnd = rangeEnd, StartRevision = uint64 revision)

            do! call.RequestStream.WriteAsync(V1.WatchRequest(Create = create))

        do! receive call.ResponseStream (fun (reply: V1.WatchResponse) -> reply.Events.Count) (10 * count)
    }

let private watches =
    onProcesses "30 watches of a revision of 10 MB do not exhaust the heap" (fun fleet ->
        task {
            let! node = startSmall (fleet.LeaderSite(1, [ "--limits.max-request-bytes"; "11000000" ])) []
            let! revision = fill node 10
            do! flood "etcd" node node.Ports.Etcd 30 (etcdWatches 1 revision false)
            do! etcdWatches 15 revision false node.Etcd
            do! flood "native" node node.Ports.Clients 30 (nativeWatches 1 revision)
            do! nativeWatches 15 revision node.V1

            let! _ =
                Etcd.KV
                    .KVClient(node.Etcd)
                    .DeleteRangeAsync(Etcd.DeleteRangeRequest(Key = rangeStart, RangeEnd = rangeEnd), withTestTimeout ())

            do! flood "previous values" node node.Ports.Etcd 30 (etcdWatches 1 (revision + 1L) true)
        })

let private writeAndRead (invoker: CallInvoker) : Task =
    let txn = Etcd.TxnRequest()
    txn.Success.Add(Etcd.RequestOp(RequestPut = Etcd.PutRequest(Key = bytes "a")))
    txn.Success.Add(Etcd.RequestOp(RequestRange = Etcd.RangeRequest(Key = rangeStart, RangeEnd = rangeEnd)))
    Etcd.KV.KVClient(invoker).TxnAsync(txn, withTestTimeout ()).ResponseAsync

let private transactions =
    onProcesses "80 etcd transactions that write and return 10 MB do not exhaust the heap" (fun fleet ->
        task {
            let! node = startSmall (fleet.LeaderSite(1, [ "--limits.max-request-bytes"; "11000000" ])) []
            let! _ = fill node 10
            do! flood "transactions" node node.Ports.Etcd 80 writeAndRead
        })

let private followers =
    onProcesses "100 replication streams that each need a batch of 4 MB do not exhaust the heap" (fun fleet ->
        task {
            let! node = startSmall (fleet.LeaderSite(1, [])) []
            let! revision = fill node 4
            let request = Replication.ReplicateRequest(Table = table, LeaderIndex = uint64 revision)

            do!
                flood "streams" node node.Ports.Replication 100 (fun invoker ->
                    Replication.Log.LogClient(invoker).Replicate(request, withTestTimeout ()).ResponseStream.MoveNext noCancellation)
        })

let private atFollower (description: string) (port: Ports -> int) (call: CallInvoker -> Task) =
    onProcesses $"60 {description} that return 4 MB do not exhaust a follower site's heap" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! revision = fill leader 4
            let! node = startSmall (fleet.Site("follower", 1, [])) (Trees.upstreams [ leader ])
            do! node.WaitForRevision revision
            do! flood description node (port node.Ports) 60 call
        })

let private range =
    V1.RangeRequest(Table = table, Key = rangeStart, RangeEnd = rangeEnd, Consistency = V1.Consistency.Global)

let private relayed (invoker: CallInvoker) : Task =
    let headers = Metadata()
    headers.Add("regatta-relay", $"0.once.0.{Guid.Empty}.{Guid.Empty}")
    V1.KV.KVClient(invoker).RangeAsync(range, headers, deadlineIn testTimeout).ResponseAsync

let private iterate (invoker: CallInvoker) : Task =
    receive
        (V1.KV.KVClient(invoker).IterateRange(range, withTestTimeout ()).ResponseStream)
        (fun (page: V1.RangeResponse) -> page.Kvs.Count)
        4

let private stream (invoker: CallInvoker) : Task =
    let call =
        Etcd.KV.KVClient(invoker).RangeStream(Etcd.RangeRequest(Key = rangeStart, RangeEnd = rangeEnd), withTestTimeout ())

    receive call.ResponseStream (fun (chunk: Etcd.RangeStreamResponse) -> chunk.RangeResponse.Kvs.Count) 4

let private globalReads =
    onlySimulated "global ranges wait while too many are in progress, and small gets do not" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! revision = leader.Put("k", "1")
            do! follower.WaitForRevision revision

            let read (request: V1.RangeRequest) (options: CallOptions) =
                V1.KV.KVClient(follower.V1).RangeAsync(request, options).ResponseAsync

            let ahead = V1.RangeRequest(range, MinRevision = uint64 revision + 1UL)
            let blocked = [| for _ in 1..40 -> read ahead (withTestTimeout ()) |]
            do! sleep 100.
            let waiting = read range (withTestTimeout ())
            let! _ = read (V1.RangeRequest(range, RangeEnd = ByteString.Empty)) (withTestTimeout ())
            do! sleep 1000.
            Expect.isFalse waiting.IsCompleted "one more range was read"
            let! _ = leader.Put("k", "2")
            do! Task.WhenAll(Array.append blocked [| waiting |]) :> Task
        })

let private floods =
    [ watches
      transactions
      followers
      atFollower "forwarded writes" _.Etcd writeAndRead
      atFollower "relayed calls" _.Replication relayed
      atFollower "global iterations" _.Clients iterate
      atFollower "streamed ranges" _.Etcd stream
      atFollower "global ranges" _.Clients (fun invoker -> V1.KV.KVClient(invoker).RangeAsync(range, withTestTimeout ()).ResponseAsync) ]
    |> testList "small nodes"
    |> Tier.medium

let tests = TestList([ testList "global reads" [ globalReads ]; floods ], Normal)
