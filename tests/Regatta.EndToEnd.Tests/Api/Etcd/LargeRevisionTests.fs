/// Watches of revisions that the node reads or sends in several parts.
module Regatta.EndToEnd.Tests.Etcd.LargeRevisionTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

/// Writes the keys in one revision.
let private putAll (client: EtcdClient) (keys: string seq) (value: string) : Task =
    let txn = TxnRequest()
    txn.Success.AddRange [ for key in keys -> RequestOp(RequestPut = PutRequest(Key = text key, Value = text value)) ]
    client.Kv.TxnAsync(txn, options ()).ResponseAsync

/// The keys of the next events, with the fragments joined as etcd's clients join them.
let private nextKeys (stream: IAsyncStreamReader<WatchResponse>) =
    task {
        let keys = ResizeArray()

        while keys.Count = 0 || stream.Current.Fragment do
            let! hasMore = stream.MoveNext CancellationToken.None
            Expect.isTrue hasMore "the stream goes on"
            keys.AddRange [ for event in stream.Current.Events -> event.Kv.Key.ToStringUtf8() ]

        return List.ofSeq keys
    }

let private largeValues =
    atBothSites "a watch sends each event of a revision of several MiB once, and continues after it" (fun client prefix ->
        task {
            use stream = client.Watch.Watch(options ())
            let all = WatchCreateRequest(Key = text prefix, RangeEnd = text $"{prefix}~")
            do! stream.RequestStream.WriteAsync(WatchRequest(CreateRequest = all))
            let! _ = stream.ResponseStream.MoveNext CancellationToken.None

            for keys, bytes in [ [ for number in 1..3 -> $"{prefix}{number}" ], 600_000; [ $"{prefix}after" ], 1 ] do
                do! putAll client keys (String('v', bytes))
                let! sent = nextKeys stream.ResponseStream
                Expect.equal sent keys "the events of the revision"
        })

let private largeDeletion =
    atBothSites "a watch sends its part of a large deletion without waiting for a later write" (fun client prefix ->
        task {
            // The deletion has many pages of the changelog, and only the first one has the watched key.
            let keys = [ for number in 1..2000 -> $"{prefix}%04d{number}/{String('k', 900)}" ]

            for batch in List.chunkBySize 100 keys do
                do! putAll client batch ""

            let all = DeleteRangeRequest(Key = text prefix, RangeEnd = text $"{prefix}~")
            let! deleted = client.Kv.DeleteRangeAsync(all, options ()).ResponseAsync

            for inFragments in [ false; true ] do
                use stream = client.Watch.Watch(options ())
                let first = WatchCreateRequest(Key = text keys.Head, StartRevision = deleted.Header.Revision, Fragment = inFragments)
                do! stream.RequestStream.WriteAsync(WatchRequest(CreateRequest = first))
                let! sent = nextKeys stream.ResponseStream
                Expect.equal sent [ keys.Head ] $"with fragment = {inFragments}"
        })

let tests = testList "large revisions" [ largeValues; largeDeletion ]
