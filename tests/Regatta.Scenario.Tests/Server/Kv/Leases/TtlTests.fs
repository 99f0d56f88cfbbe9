/// A TTL runs out whatever happens to the site, and never early.
module Regatta.Scenario.Tests.TtlTests

open System.Text.Json
open System.Threading.Tasks
open Expecto
open Regatta.Protocol
open Regatta.Testing.Sites

let private secondsLeft (node: Node) (key: string) =
    task {
        let! line = node.Run $"kv get {key} --show-ttl --consistency global -o jsonl" |> output
        use json = JsonDocument.Parse line
        return json.RootElement.GetProperty("left_seconds").GetInt32()
    }

let private expectLeft (least: int, most: int) (node: Node) (key: string) =
    task {
        let! left = secondsLeft node key
        Expect.isTrue (least <= left && left <= most) $"{key} has {left} s left, and should have {least} to {most}"
    }

let private putLeased (node: Node) (key: string) (ttl: int64) =
    task {
        let! lease = Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = ttl), withTestTimeout ())
        let! _ = node.Put(key, "1", lease.ID)
        return lease.ID
    }

let private renew (node: Node) (lease: int64) : Task =
    V1Ext.Leases.LeasesClient(node.V1).RenewAsync(V1Ext.LeaseRequest(Table = bytes "default", Id = lease), withTestTimeout ()).ResponseAsync

let private startSite (nodes: Node list) = Task.WhenAll [| for node in nodes -> node.Start() :> Task |]

let private restart (node: Node) =
    task {
        do! node.Stop()
        do! node.Start()
    }

let private restarts =
    onlySimulated "a key expires although its node restarts more often, and checkpoints take no revision" (fun fleet ->
        task {
            let! node = fleet.Leader()
            do! node.Run "kv put banner Sale --ttl 100s" |> succeeds
            let! revision = node.Put("other", "1")

            for _ in 1..4 do
                do! sleep 20_000.
                do! restart node

            do! expectLeft (18, 40) node "banner"
            let! next = node.Put("other", "2")
            Expect.equal next (revision + 1L) "the next revision"
            do! sleep 42_000.
            let! read = node.Run "kv get banner"
            Expect.equal read.Code 3 "the key is gone"
        })

let private elections =
    onlySimulated "an election keeps the remaining time, and a renewal after a checkpoint" (fun fleet ->
        task {
            let nodes = fleet.LeaderSite(3, [])
            do! startSite nodes
            do! nodes[0].Run "table move-leader default --to 1" |> succeeds
            let! _ = putLeased nodes[1] "idle" 100L
            let! lease = putLeased nodes[1] "renewed" 100L
            do! sleep 60_000.
            do! renew nodes[1] lease
            nodes[0].Freeze()
            do! sleep 4000.
            do! expectLeft (35, 45) nodes[1] "idle"
            do! expectLeft (95, 100) nodes[1] "renewed"
            nodes[0].Unfreeze()
        })

let private promotions =
    onlySimulated "planned promotions keep the remaining time, and a forced one gives a full TTL" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            let! _ = putLeased eu "idle" 100L
            let! lease = putLeased eu "renewed" 100L
            do! sleep 30_000.

            for successor, least in [ us, 60; eu, 25 ] do
                do! renew us lease
                do! successor.Run "site promote --yes" |> succeeds
                do! sleep 3000.
                do! expectLeft (least, least + 20) successor "idle"
                do! expectLeft (95, 100) successor "renewed"
                do! sleep 30_000.

            do! us.Run "site promote --force --yes" |> succeeds
            do! expectLeft (90, 100) us "idle"
        })

let private quickPromotions =
    onlySimulated "planned promotions in quick succession keep the remaining time, and a renewal between them" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            let! asia = fleet.Follower(eu, named "as")
            let! _ = putLeased eu "idle" 100L
            let! lease = putLeased eu "renewed" 100L
            do! sleep 30_000.

            for first, renews, second in [ us, false, asia; eu, false, asia; us, true, eu ] do
                let! before = secondsLeft eu "idle"
                do! first.Run "site promote --yes" |> succeeds

                if renews then do! renew first lease

                do! second.Run "site promote --yes" |> succeeds
                do! sleep 4000.
                do! expectLeft (before - 10, before + 5) second "idle"

            do! expectLeft (90, 100) eu "renewed"
        })

let private lastKey =
    onlySimulated "the lease of --ttl ends with its last key, also if a follower site asks for it" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! granted = putLeased leader "a" 100L

            for node in [ leader; follower ] do
                do! runAll node.Run [ "kv put a 1 --ttl 1h"; "kv put a 2 --ttl 1h"; "kv put b 1 --ttl 1h"; "kv put a 3"; "kv del b" ]

            let! leases = Etcd.Lease.LeaseClient(leader.Etcd).LeaseLeasesAsync(Etcd.LeaseLeasesRequest(), withTestTimeout ())
            Expect.equal [ for lease in leases.Leases -> lease.ID ] [ granted ] "the leases that remain"
        })

let private overHttp =
    onlySimulated "a read over HTTP shows when its key expires" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! runAll leader.Run [ "kv put a 1 --ttl 100s"; "kv put b 1" ]
            do! sleep 30_000.

            for key, expected in [ "a", [ 7 ]; "b", [] ] do
                use! reply = http.GetAsync $"{leader.Rest}/v1/kv/default/{key}?show_ttl=true"
                let headers = reply.Headers |> Seq.filter (fun header -> header.Key = "regatta-ttl-seconds")
                Expect.equal [ for header in headers -> (int (Seq.head header.Value) + 5) / 10 ] expected $"tens of seconds for {key}"
        })

let tests = testList "TTLs" [ restarts; elections; promotions; quickPromotions; lastKey; overHttp ]
