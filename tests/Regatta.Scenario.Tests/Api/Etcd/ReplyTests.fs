module Regatta.Scenario.Tests.EtcdReplyTests

open System
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private fields =
    simulated "HashKV names the revision that it hashed, and MemberList's peer URLs have a scheme" (fun fleet ->
        task {
            let site = fleet.LeaderSite(3, [])
            do! Fleet.Start site
            let! first = site.Head.Put("a", "1")
            let! latest = site.Head.Put("a", "2")
            let maintenance = Etcd.Maintenance.MaintenanceClient site.Head.Etcd

            for requested, expected in [ 0L, latest; first, first ] do
                let! reply = maintenance.HashKVAsync(Etcd.HashKVRequest(Revision = requested), withTestTimeout ())
                Expect.equal reply.HashRevision expected $"for revision {requested}"

            do! site[2].Stop()
            let! list = Etcd.Cluster.ClusterClient(site.Head.Etcd).MemberListAsync(Etcd.MemberListRequest(), withTestTimeout ())
            let urls = list.Members |> Seq.collect _.PeerURLs
            Expect.sequenceEqual urls [ for node in site -> $"http://127.0.0.1:{node.Ports.Raft}" ] "also of a node that is down"
        })

let private smallReplies = [ "--replication.max-recv-message-size-bytes"; "4194304" ]
let private readAll = Etcd.RangeRequest(Key = bytes "m/", RangeEnd = bytes "m0")
let private deleteAll = Etcd.DeleteRangeRequest(Key = bytes "m/", RangeEnd = bytes "m0", PrevKv = true)

/// Returns the last revision.
let private putFiveMegabytes (node: Node) =
    task {
        let mutable revision = 0L

        for number in 1..5 do
            let! written = node.Put($"m/{number}", String('x', 1_000_000))
            revision <- written

        return revision
    }

let private expectFailure (code: StatusCode) (text: string) (call: AsyncUnaryCall<'Reply>) =
    task {
        let! status = fullStatusOf call.ResponseAsync
        Expect.equal status.StatusCode code status.Detail
        Expect.stringContains status.Detail text "the error"
    }

let private expectCount (expected: int64) (node: Node) =
    task {
        let! reply = Etcd.KV.KVClient(node.Etcd).RangeAsync(Etcd.RangeRequest(readAll, CountOnly = true), withTestTimeout ())
        Expect.equal reply.Count expected "the keys at the leader site"
    }

let private tooLargeToForward =
    onRealNodes "a follower site refuses a call whose reply it could not receive, and writes nothing" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower(leader, smallReplies)
            let! revision = putFiveMegabytes leader
            do! follower.WaitForRevision revision
            let kv = Etcd.KV.KVClient follower.Etcd
            do! kv.RangeAsync(readAll, withTestTimeout ()) |> expectFailure StatusCode.ResourceExhausted "read the range in pages"
            do! kv.DeleteRangeAsync(deleteAll, withTestTimeout ()) |> expectFailure StatusCode.ResourceExhausted "nothing was written"
            do! expectCount 5L leader
        })

/// The follower site predicts the reply from the first keys of the range, which are small.
let private unforeseen =
    onRealNodes "a write whose reply turns out too large for a follower site has an unknown outcome" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower(leader, smallReplies)

            for number in 1..5 do
                let! _ = leader.Put($"m/0{number}", "small")
                ()

            let! revision = putFiveMegabytes leader
            do! follower.WaitForRevision revision
            let txn = Etcd.TxnRequest()
            let lastFive = Etcd.RangeRequest(readAll, Limit = 5L, SortOrder = Etcd.RangeRequest.Types.SortOrder.Descend)
            txn.Success.Add(Etcd.RequestOp(RequestRange = lastFive))
            txn.Success.Add(Etcd.RequestOp(RequestPut = Etcd.PutRequest(Key = bytes "m/new")))
            let write = Etcd.KV.KVClient(follower.Etcd).TxnAsync(txn, withTestTimeout ())
            do! write |> expectFailure StatusCode.Unknown "reply exceeds replication.max-recv-message-size-bytes"
            do! expectCount 11L leader
        })

let private errorAfterReservation =
    onRealNodes "etcdctl gets the error of a write that would have had a large reply" (fun fleet ->
        task {
            Machine.needsCommand "etcdctl" "etcdctl"
            let! node = fleet.Leader()
            let! _ = node.Put("a", String('x', 100_000))
            let put = [ "--endpoints"; $"127.0.0.1:{node.Ports.Etcd}"; "put"; "a"; "1"; "--prev-kv"; "--lease"; "1234" ]
            Expect.stringContains (Machine.run testTimeout "etcdctl" put).Error "requested lease not found" "the error"
        })

let tests = testList "etcd replies" (List.map Tier.medium [ fields; tooLargeToForward; unforeseen; errorAfterReservation ])
