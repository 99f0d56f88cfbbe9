/// What etcd's clients hear from a follower site that cannot reach its leader site.
module Regatta.Scenario.Tests.LostLeaderSiteTests

open System
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private twoSites (fleet: Fleet) =
    task {
        let! leader = fleet.Leader()
        let! follower = fleet.Follower leader
        let! _ = follower.Put("a", "1")
        return leader, follower
    }

let private statuses =
    onlySimulated "a default read names etcd.reads, and only the last attempt of etcd's Go client gets UNKNOWN" (fun fleet ->
        task {
            let! leader, follower = twoSites fleet
            let goClient = Metadata()
            goClient.Add("client-api-version", "3.6")

            let expectRead headers (seconds: float) status =
                let options = CallOptions(headers, deadlineIn (TimeSpan.FromSeconds seconds))
                let call = Etcd.KV.KVClient(follower.Etcd).RangeAsync(Etcd.RangeRequest(Key = bytes "a"), options)

                task {
                    let! actual = fullStatusOf call.ResponseAsync
                    Expect.equal actual.StatusCode status $"within {seconds} s: {actual.Detail}"
                    Expect.stringContains actual.Detail "set etcd.reads to site" "the remedy"
                }

            leader.Freeze()
            do! expectRead goClient 1. StatusCode.Unknown
            do! expectRead (Metadata()) 0.4 StatusCode.DeadlineExceeded
            leader.Unfreeze()
            do! leader.Stop()
            do! expectRead goClient 30. StatusCode.Unavailable
            do! expectRead goClient 0.4 StatusCode.Unknown
            do! expectRead (Metadata()) 0.4 StatusCode.Unavailable
        })

let private etcdctl =
    onRealNodes "etcdctl ends with an error that names etcd.reads, and both of its remedies work" (fun fleet ->
        task {
            Machine.needsCommand "etcdctl" "etcdctl"
            let! leader, follower = twoSites fleet
            let get options = Machine.run testTimeout "etcdctl" ([ $"--endpoints=127.0.0.1:{follower.Ports.Etcd}"; "get"; "a" ] @ options)
            do! leader.Stop()
            Expect.isMatch (get []).Error @"(?m)^Error: .*etcd\.reads" "with the default timeout"
            Expect.equal (get [ "--consistency=s" ]).Out "a\n1\n" "a serializable read"
            do! follower.Stop()
            do! follower.Start [ "--etcd.reads"; "site" ]
            Expect.equal (get []).Out "a\n1\n" "with etcd.reads site"
        })

let tests = testList "etcd reads without the leader site" [ Tier.medium statuses; Tier.medium etcdctl ]
