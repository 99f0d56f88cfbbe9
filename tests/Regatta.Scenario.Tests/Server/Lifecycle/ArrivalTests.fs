/// R2: missing data is never shown as no data.
module Regatta.Scenario.Tests.ArrivalTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private notReplicatedMessage = "has not been replicated to this node yet"

/// A value that a thin link never carries, also when it is compressed.
let largeValue () =
    let noise = Array.zeroCreate<byte> 600_000
    Random(1).NextBytes noise
    Convert.ToBase64String noise

/// The leader site then sends small changes without the large ones after them.
let smallMessages = [ "--replication.max-send-message-size-bytes"; "65536" ]

/// From now on the link breaks each connection before any part of a large value has passed.
let blockLargeFrames (node: Node) =
    node.Link.Relay.CutFramesAbove(Some 4000)
    node.Link.ResetConnections()

let private allowLargeFrames (node: Node) = node.Link.Relay.CutFramesAbove None

/// The values of a key through etcd's API, from the node's own state.
let private etcdRead (node: Node) (key: string) =
    task {
        let request = Etcd.RangeRequest(Key = bytes key, Serializable = true)
        let! reply = Etcd.KV.KVClient(node.Etcd).RangeAsync(request, withTestTimeout ())
        return [ for pair in reply.Kvs -> pair.Value.ToStringUtf8() ]
    }

/// The first answer to a watch through etcd's API.
let private etcdWatch (node: Node) (from: int64) =
    task {
        use call = Etcd.Watch.WatchClient(node.Etcd).Watch(withTestTimeout ())
        let create = Etcd.WatchCreateRequest(Key = bytes "always", StartRevision = from)

        try
            do! call.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = create))
        with
        | :? RpcException
        | :? InvalidOperationException ->
            // The node has ended the call already; reading gives its status.
            ()

        let! _ = call.ResponseStream.MoveNext CancellationToken.None
        return call.ResponseStream.Current
    }

let private expectUnavailable (description: string) (call: Task<'reply>) =
    task {
        try
            let! reply = call
            failtest $"{description} was answered: {reply}"
        with :? RpcException as e ->
            Expect.equal e.StatusCode StatusCode.Unavailable description
            Expect.stringContains e.Status.Detail notReplicatedMessage description
    }

let private expectRefused (node: Node) (line: string) =
    task {
        let! outcome = node.Run line
        Expect.notEqual outcome.Code 0 $"the exit code of {line}"
        Expect.stringContains outcome.Errors notReplicatedMessage line
    }

/// Waits until a command prints a text, whether it succeeds or not.
let private firstFetch =
    onRealNodes "during the first fetch no node of a follower site shows a part of a table, also after a restart" (fun fleet ->
        task {
            let! leader = fleet.Leader smallMessages
            let! early = leader.Put("early", "v")
            let! _ = leader.Put("large", largeValue ())
            let! last = leader.Put("always", "v")
            blockLargeFrames leader
            let site = fleet.Site("follower", 3, [ "--replication.leader-address"; leader.Link.Address ])
            site |> List.iter _.Launch()

            for node in site do
                do!
                    untilPrints $"'default' {notReplicatedMessage}: the node is at revision {early} of {last}" (fun () ->
                        node.Run "status --all --timeout 2s")

                do! expectUnavailable "a read of etcd's API" (etcdRead node "always")
                let request = V1.RangeRequest(Table = bytes "default", Key = bytes "always")
                do! expectUnavailable "a read" (V1.KV.KVClient(node.V1).RangeAsync(request, withTestTimeout ()).ResponseAsync)
                let! isReady = node.IsReady()
                Expect.isFalse isReady "a new node that lacks a table"

            let node = site.Head
            let range = Etcd.RequestOp(RequestRange = Etcd.RangeRequest(Key = bytes "always", Serializable = true))
            let txn = Etcd.TxnRequest()
            txn.Success.Add range
            do! expectUnavailable "a transaction" (Etcd.KV.KVClient(node.Etcd).TxnAsync(txn, withTestTimeout ()).ResponseAsync)
            do! expectUnavailable "a watch" (etcdWatch node 0L)
            do! expectRefused node "export --consistency site"
            do! expectRefused node $"""backup create {fleet.Path "backups"}"""
            let! metrics = node.Metrics()
            Expect.isMatch metrics """regatta_table_missing\{[^}]*table="default"[^}]*\} 1""" "the metric of the alert"

            leader.Link.Close()
            do! node.Stop()
            node.Launch()
            do! untilPrints notReplicatedMessage (fun () -> node.Run "kv get always --timeout 2s")

            allowLargeFrames leader
            leader.Reconnect()

            for node in site do
                do! node.WaitForReady()
                let! actual = etcdRead node "always"
                Expect.equal actual [ "v" ] "the first answer of a ready node"
        })

let private laterTable =
    onRealNodes "a table that is missing later leaves the node ready, and an empty table is served without the leader site" (fun fleet ->
        task {
            let! leader = fleet.Leader smallMessages
            do! leader.Run "table create empty" |> succeeds
            let! follower = fleet.Follower leader
            do! follower.Stop()
            do! leader.Run "table create late" |> succeeds
            let put = V1.PutRequest(Table = bytes "late", Key = bytes "always", Value = bytes (largeValue ()))
            let! _ = V1.KV.KVClient(leader.V1).PutAsync(put, withTestTimeout ())
            blockLargeFrames leader
            follower.Launch()
            do! untilPrints notReplicatedMessage (fun () -> follower.Run "kv get always --table late --timeout 2s")
            do! follower.WaitForReady()

            do! leader.Stop()
            do! follower.Stop()
            do! follower.Start()
            let! empty = follower.Run "kv get always --table empty"
            Expect.equal empty.Code 3 $"no such key: {empty.Errors}"
            do! untilPrints notReplicatedMessage (fun () -> follower.Run "kv get always --table late --timeout 2s")
        })

let private replacement =
    onRealNodes
        "during the fetch of a restored table a follower site serves the table from before, but not to who has seen the new"
        (fun fleet ->
            task {
                let backups, old = fleet.Path "backups", fleet.Path "old-session"
                let! leader = fleet.Leader()
                let! _ = leader.Put("large", largeValue ())
                let! _ = leader.Put("always", "restored")
                do! leader.Run $"backup create {backups}" |> succeeds
                let! before = leader.Put("always", "before")
                let! follower = fleet.Follower leader
                do! follower.Run $"kv get always --session {old}" |> succeeds
                blockLargeFrames leader

                // The second restore replaces a table that has not arrived.
                for round in 1..2 do
                    let newer = fleet.Path $"new-session-{round}"
                    do! leader.Run $"backup restore {backups} --replace --yes" |> succeeds
                    do! leader.Run $"kv put mine v --session {newer}" |> succeeds

                    do!
                        untilPrints $"'default' {notReplicatedMessage}" (fun () ->
                            follower.Run $"kv get always --session {newer} --timeout 2s")

                let servesTheFormer () =
                    task {
                        let! actual = etcdRead follower "always"
                        Expect.equal actual [ "before" ] "through etcd's API"
                        let! actual = follower.Run $"kv get always --session {old}" |> output
                        Expect.equal actual "before" "in a session that has seen it"
                        let! watch = etcdWatch follower (before + 1L)
                        Expect.isTrue (watch.Created && not watch.Canceled) "a watch after that read"
                        let shortDeadline = Grpc.Core.CallOptions(deadline = Nullable(DateTime.UtcNow.AddSeconds 3.))

                        let newest =
                            Etcd.KV
                                .KVClient(follower.Etcd)
                                .RangeAsync(Etcd.RangeRequest(Key = bytes "always"), shortDeadline)
                                .ResponseAsync

                        let! _ = Task.WhenAny newest
                        Expect.isTrue newest.IsFaulted "a linearizable read of etcd's API: the next serializable one would be older"
                        let! actual = follower.Run "kv get always --consistency site" |> output
                        Expect.equal actual "before" "no node of this site has served the restored table"
                        do! expectRefused follower "kv get always --max-staleness 1ms"
                    }

                do! servesTheFormer ()
                do! follower.Stop()
                do! follower.Start()
                do! servesTheFormer ()

                allowLargeFrames leader

                do!
                    until "the restored table is served" (fun () ->
                        task {
                            let! outcome = follower.Run "kv get always"
                            Expect.notEqual outcome.Code 3 "the key has always existed"
                            return outcome.Output.TrimEnd() = "restored"
                        })

                do!
                    until "the former table is deleted" (fun () ->
                        Task.FromResult(IO.Directory.GetDirectories(IO.Path.Combine(follower.Data, "tables")).Length = 2))
            })

let tests = testList "missing data" (List.map Tier.medium [ firstFetch; laterTable; replacement ])
