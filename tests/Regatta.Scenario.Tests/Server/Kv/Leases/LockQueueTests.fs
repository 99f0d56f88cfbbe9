/// Many callers wait for one lock.
module Regatta.Scenario.Tests.LockQueueTests

open System.Threading.Tasks
open Expecto
open Regatta.Protocol
open Regatta.Testing.Sites
open Regatta.Testing.Tables

let private recordsRead (node: Node) =
    let struct (_, store) = node.Simulated.Tables |> Seq.find (fun (struct (name, _)) -> name = "default")
    (store :?> MemoryTableStore).RecordsRead

/// Queues the waiters in turn at the nodes, ends every third lease, and lets the others have the lock. Returns the records read for each.
let private serve (nodes: Node list) (name: string) (count: int) =
    task {
        let before = recordsRead nodes.Head
        let waiters = ResizeArray()

        for number in 0 .. count - 1 do
            let node = nodes[number % nodes.Length]
            let! lease = Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 600L), withTestTimeout ())

            let call =
                Etcd.Lock.LockClient(node.Etcd).LockAsync(Etcd.LockRequest(Name = bytes name, Lease = lease.ID), withTestTimeout ())

            waiters.Add((lease.ID, call.ResponseAsync))
            let key = Etcd.RangeRequest(Key = bytes $"{name}/%x{lease.ID}")
            let read () = Etcd.KV.KVClient(node.Etcd).RangeAsync(key, withTestTimeout ()).ResponseAsync
            do! eventually "the waiter is queued" (fun (reply: Etcd.RangeResponse) -> reply.Count = 1L) read

        let revoke lease : Task =
            Etcd.Lease.LeaseClient(nodes.Head.Etcd).LeaseRevokeAsync(Etcd.LeaseRevokeRequest(ID = lease), withTestTimeout ()).ResponseAsync

        let ended, live = List.indexed (List.ofSeq waiters) |> List.partition (fun (number, _) -> number % 3 = 1)

        for _, (lease, _) in ended do
            do! revoke lease

        for number, (lease, call) in live do
            let! _ = call
            do! sleep 50.
            Expect.isFalse (live |> List.exists (fun (later, (_, other)) -> later > number && other.IsCompleted)) "a second holder"
            do! revoke lease

        for _, (_, call) in ended do
            do! call |> expectStatus Grpc.Core.StatusCode.Unknown "a waiter whose lease has ended"

        return int64 (recordsRead nodes.Head - before) / int64 count
    }

let private crowd =
    onlySimulated "waiters get a lock one at a time and in order, and each reads as much among 120 as among 12" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! few = serve [ leader; follower ] "few" 12
            let! many = serve [ leader; follower ] "many" 120
            Expect.isLessThanOrEqual many (few + few / 2L) "records read for each waiter"
        })

let tests = testList "lock queues" [ crowd ]
