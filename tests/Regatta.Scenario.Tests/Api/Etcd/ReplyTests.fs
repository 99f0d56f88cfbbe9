module Regatta.Scenario.Tests.EtcdReplyTests

open Expecto
open Regatta.Protocol
open Regatta.Testing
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

let tests = testList "etcd replies" [ Tier.medium fields ]
