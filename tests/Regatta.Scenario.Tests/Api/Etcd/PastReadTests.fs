/// Linearizable etcd reads at an earlier revision, at a follower site that lags.
module Regatta.Scenario.Tests.PastReadTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private range (kv: Etcd.KV.KVClient) (request: Etcd.RangeRequest) = kv.RangeAsync(request, withTestTimeout ()).ResponseAsync

let private stream (kv: Etcd.KV.KVClient) (request: Etcd.RangeRequest) =
    task {
        use call = kv.RangeStream(request, withTestTimeout ())
        let! _ = call.ResponseStream.MoveNext()
        return call.ResponseStream.Current.RangeResponse
    }

let private txn (kv: Etcd.KV.KVClient) (request: Etcd.RangeRequest) =
    task {
        let txn = Etcd.TxnRequest()
        txn.Success.Add(Etcd.RequestOp(RequestRange = request))
        let! reply = kv.TxnAsync(txn, withTestTimeout ())
        return Etcd.RangeResponse(reply.Responses[0].ResponseRange, Header = reply.Header)
    }

let private readAt (node: Node) (revision: int64) (read: Etcd.KV.KVClient -> Etcd.RangeRequest -> Task<Etcd.RangeResponse>) =
    read (Etcd.KV.KVClient node.Etcd) (Etcd.RangeRequest(Key = bytes "a", Revision = revision))

let private expectReply (newest: int64) (reply: Etcd.RangeResponse) =
    Expect.equal (reply.Header.Revision, reply.Kvs[0].Value.ToStringUtf8()) (newest, "1") "the header's revision, and the value"

let private lagging =
    [ for name, read in [ "Range", range; "RangeStream", stream; "Txn", txn ] ->
          onlySimulated $"{name} shows the leader site's newest revision, and fails after its compaction" (fun fleet ->
              task {
                  let! leader = fleet.Leader()
                  let! follower = fleet.Follower leader
                  let! first = follower.Put("a", "1")
                  leader.Link.Delay(TimeSpan.FromMilliseconds 100.)
                  let! newest = leader.Put("a", "2")
                  let! reply = readAt follower first read
                  expectReply newest reply
                  let! _ = Etcd.KV.KVClient(leader.Etcd).CompactAsync(Etcd.CompactionRequest(Revision = newest), withTestTimeout ())
                  do! readAt follower first read |> expectStatus StatusCode.OutOfRange "a compacted revision"
                  do! readAt follower (newest + 100L) read |> expectStatus StatusCode.OutOfRange "a future revision"
              }) ]

let private withoutPort =
    simulated "a range needs no etcd port at the leader site" (fun fleet ->
        task {
            let! leader = fleet.Leader withoutEtcd
            let! follower = fleet.Follower leader
            let! first = follower.Put("a", "1")
            let! newest = follower.Put("a", "2")

            for read in [ range; stream ] do
                let! reply = readAt follower first read
                expectReply newest reply
        })

let private cutOff =
    simulated "without the leader site a range fails, unless it is serializable or etcd.reads is site" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! strict = fleet.Follower(leader, named "strict")
            let! local = fleet.Follower(leader, named "local" @ [ "--etcd.reads"; "site" ])
            let! first = strict.Put("a", "1")
            do! local.WaitForRevision first
            do! leader.Stop()

            for read in [ range; stream ] do
                do! readAt strict first read |> expectStatus StatusCode.Unavailable "a linearizable read"
                let! serializable = readAt strict first (fun kv request -> read kv (Etcd.RangeRequest(request, Serializable = true)))
                expectReply first serializable
                let! atSite = readAt local first read
                expectReply first atSite
        })

let tests = testList "etcd reads at an earlier revision" (lagging @ [ withoutPort; cutOff ])
