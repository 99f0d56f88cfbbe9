/// KV.RangeStream of etcd 3.7, and long counts.
module Regatta.EndToEnd.Tests.Etcd.RangeStreamTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

let private prefixRange (prefix: string) = RangeRequest(Key = text prefix, RangeEnd = text (prefix + "~"))

/// Writes keys in one revision, and returns it.
let private fill (kv: KV.KVClient) (prefix: string) (count: int) (size: int) =
    task {
        let txn = TxnRequest()
        let value = ByteString.CopyFrom(Array.zeroCreate<byte> size)
        txn.Success.AddRange [ for key in 1..count -> RequestOp(RequestPut = PutRequest(Key = text $"{prefix}{key}", Value = value)) ]
        let! reply = kv.TxnAsync(txn, options ())
        return reply.Header.Revision
    }

/// Merges the remaining messages of a stream.
let private readRemaining (call: AsyncServerStreamingCall<RangeStreamResponse>) =
    task {
        let merged = RangeResponse()

        while! call.ResponseStream.MoveNext CancellationToken.None do
            Expect.equal (isNull (box merged.Header), merged.More, merged.Count) (true, false, 0L) "fields of the last message"
            Expect.isLessThan (call.ResponseStream.Current.CalculateSize()) 300_000 "the size of a message"
            merged.MergeFrom call.ResponseStream.Current.RangeResponse

        return merged
    }

let private stream (kv: KV.KVClient) (request: RangeRequest) = readRemaining (kv.RangeStream(request, options ()))

let private merged =
    atBothSites "the merged messages equal the reply of Range" (fun client prefix ->
        task {
            let! earlier = fill client.Kv prefix 7 100_000
            let! newest = fill client.Kv prefix 8 100_001
            let all = prefixRange prefix

            let requests =
                [ for limit in [ -1L; 0L; 1L; 4L; 7L; 8L; 9L ] do
                      RangeRequest(all, Limit = limit)
                      RangeRequest(all, Limit = limit, Revision = earlier)
                  RangeRequest(all, Serializable = true, SortOrder = RangeRequest.Types.SortOrder.Ascend)
                  RangeRequest(all, KeysOnly = true, Limit = 3L, Revision = -1L)
                  RangeRequest(all, CountOnly = true, KeysOnly = true, Limit = 3L)
                  RangeRequest(all, RangeEnd = text "!")
                  RangeRequest(Key = text $"{prefix}1")
                  RangeRequest(Key = text $"{prefix}1", CountOnly = true)
                  RangeRequest(Key = text prefix) ]

            for request in requests do
                let! expected = client.Kv.RangeAsync(request, options ())
                let! actual = stream client.Kv request
                Expect.isGreaterThanOrEqual actual.Header.Revision newest $"the revision for {request}"
                // Other tests write to the same table.
                actual.Header.Revision <- expected.Header.Revision
                Expect.isTrue (actual.Equals expected) $"{request}: {actual.Kvs.Count} of {actual.Count} keys, more: {actual.More}"
        })

let private refusals =
    atBothSites "sorting, filters, an empty key and a future revision are refused with etcd's codes" (fun client prefix ->
        task {
            for request, code in
                [ RangeRequest(prefixRange prefix, SortOrder = RangeRequest.Types.SortOrder.Descend), StatusCode.Unimplemented
                  RangeRequest(prefixRange prefix, MinModRevision = 1L), StatusCode.Unimplemented
                  RangeRequest(), StatusCode.InvalidArgument
                  RangeRequest(prefixRange prefix, Revision = (1L <<< 60)), StatusCode.OutOfRange ] do
                do! stream client.Kv request |> expectStatus code (string request)
        })

let private atFollower =
    simulated "a follower site streams every acknowledged write, and only serializable ranges while it is cut off" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let kv = KV.KVClient follower.Etcd
            let! first = leader.Put("k1", "")
            do! follower.WaitForRevision first
            leader.Link.Delay(TimeSpan.FromMilliseconds 200.)
            let! revision = leader.Put("k2", "")
            let! actual = stream kv (prefixRange "k")
            Expect.equal (actual.Header.Revision, actual.Count) (revision, 2L) "revision and count"
            leader.Link.Close()
            let! actual = stream kv (RangeRequest(prefixRange "k", Serializable = true))
            Expect.equal actual.Count 2L "a serializable stream"
            do! stream kv (prefixRange "k") |> expectStatus StatusCode.Unavailable "a linearizable stream"
        })

let private slowReaders =
    onRealNodes "a slow reader keeps its revision, makes streams beyond the limit wait, and stops when it loses its rights" (fun fleet ->
        task {
            let! node = fleet.Leader [ "--limits.max-iterations"; "1" ]
            let kv = KV.KVClient node.Etcd

            // More than a client takes unread.
            for part in 1..20 do
                do! fill kv $"k{part}/" 10 200_000 :> Task

            let! revision = node.Put("other", "")
            use slow = kv.RangeStream(prefixRange "k", options ())
            let! _ = slow.ResponseStream.MoveNext CancellationToken.None
            let! newer = node.Put("kz", "")
            let! _ = kv.CompactAsync(CompactionRequest(Revision = newer), options ())
            let waiting = stream kv (prefixRange "kz")
            let! _ = node.Put("other", "")
            Expect.isFalse waiting.IsCompleted "a second stream has ended"
            let! actual = readRemaining slow
            Expect.equal (actual.Header.Revision, actual.Count) (revision, 200L) "revision and count"
            let! actual = waiting
            Expect.equal actual.Count 1L "the second stream"
            let! compacted = fullStatusOf (stream kv (RangeRequest(prefixRange "k", Revision = revision)))
            Expect.equal compacted.Detail "etcdserver: mvcc: required revision has been compacted" "the text that Kubernetes expects"

            let! root = node.Run "access token create root" |> output
            use anonymous = kv.RangeStream(prefixRange "k", options ())
            let! _ = anonymous.ResponseStream.MoveNext CancellationToken.None
            do! node.Run $"access grant root * admin --token={root}" |> succeeds
            let! refused = fullStatusOf (readRemaining anonymous)
            Expect.equal refused.Detail "etcdserver: user name is empty" "after the first access rule"
        })

let private longCount =
    onlySimulated "a count without a deadline outlasts the default one, but not a fault that never ends" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! _ = fill (KV.KVClient follower.Etcd) "k" 3 1
            let count () = KV.KVClient(follower.Etcd).RangeAsync(RangeRequest(prefixRange "k", Limit = 1L)).ResponseAsync
            // Scans take no simulated time, so a late read barrier uses up the deadline.
            leader.BlockBarriers("default", TimeSpan.FromSeconds 7.)
            let! reply = count ()
            Expect.equal reply.Count 3L "the count"
            leader.BlockBarriers("default", TimeSpan.FromMinutes 1.)
            let! status = fullStatusOf (count ())
            Expect.notEqual status.StatusCode StatusCode.OK "the count has waited for a minute"
        })

let tests =
    testList "large ranges" [ Tier.medium longCount; testList "RangeStream" [ merged; refusals; atFollower; Tier.medium slowReaders ] ]
