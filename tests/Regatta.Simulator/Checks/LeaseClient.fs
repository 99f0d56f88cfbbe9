/// Checks that no lease ends before its time, which only a simulation knows exactly.
module Regatta.Simulator.LeaseClient

open System.Threading
open Grpc.Core
open Regatta.Chaos.Operators
open Regatta.Protocol

let shortTtl = 4L

/// Only the deadline of a lease of more than ten seconds is stored in checkpoints.
let longTtl = 16L

/// Tries to take a holder's key with another lease, as a lock that is built from a transaction does. Returns the revision if that works.
let private tryTakeOver (fleet: Fleet) (endpoint: Endpoint) (key: Google.Protobuf.ByteString) =
    task {
        let options () = Calls.withDeadline fleet.World.Clock 4.0 fleet.Tokens.Admin
        let etcd = endpoint.Etcd[Layout.permanentTable]
        let! lease = Etcd.Lease.LeaseClient(etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = shortTtl), options ())
        let request = Etcd.TxnRequest()
        request.Compare.Add(Etcd.Compare(Key = key, Target = Etcd.Compare.Types.CompareTarget.Create, CreateRevision = 0L))
        request.Success.Add(Etcd.RequestOp(RequestPut = Etcd.PutRequest(Key = key, Lease = lease.ID)))
        let! reply = Etcd.KV.KVClient(etcd).TxnAsync(request, options ())
        return if reply.Succeeded then Some reply.Header.Revision else None
    }

/// Attaches a key to a lease, renews it a few times at any nodes, and watches it expire.
let holdLease (ttl: int64) (fleet: Fleet) (lineage: Lineage) (replacements: Replacements) (stop: CancellationToken) () =
    task {
        let journal, random, table = fleet.Journal, fleet.World.Scheduler.Random, Calls.bytes Layout.permanentTable
        let options () = Calls.withDeadline fleet.World.Clock 4.0 fleet.Tokens.Admin
        let first, granted, lifetime = List.randomChoiceWith random fleet.Endpoints, journal.Seconds, float ttl / fleet.MaxClockRate

        let! lease =
            V1Ext.Leases.LeasesClient(first.V1).GrantAsync(V1Ext.GrantLeaseRequest(Table = table, TtlSeconds = ttl), options ())

        let put = Etcd.PutRequest(Key = Calls.bytes $"lock/{lease.Id}", Lease = lease.Id)
        let! attached = Etcd.KV.KVClient(first.Etcd[Layout.permanentTable]).PutAsync(put, options ())
        let request = V1Ext.LeaseRequest(Table = table, Id = lease.Id)
        let mutable renewals = random.Next(if ttl = longTtl then 3 else 8)
        let mutable validUntil = granted + lifetime

        /// A lease cannot be renewed after a history break, and is lost with its branch.
        let isBroken () =
            let own = lineage.Find(Layout.permanentTable, attached.Header.Revision).Value
            let isLater (other: Commit) = other.At > granted || other.Epoch.CompareTo own.Epoch > 0
            lineage.SegmentsOf Layout.permanentTable |> Seq.exists (fun segment -> segment.First.IsBreak && isLater segment.First)

        /// The holder need not notice that its table was replaced, so nobody else may get its lock yet.
        let checkRival (node: Regatta.Testing.Simulation.Node) =
            task {
                journal.Reach "rival for a lost lock"
                let! taken = Calls.tryCall (fun () -> tryTakeOver fleet (fleet.EndpointOf node) put.Key)
                let find (revision: int64) = lineage.Find(Layout.permanentTable, revision)

                match find attached.Header.Revision, taken |> Option.flatten |> Option.bind find with
                | Some own, Some rival when rival.At < validUntil && replacements.Separate(own, rival) ->
                    journal.Fail("lock freed early", $"{node.Name} grants a lock %.3f{validUntil - rival.At} s early after a replacement")
                | _ -> ()
            }

        while journal.Seconds < validUntil && not stop.IsCancellationRequested do
            // A long pause lets a checkpoint come before the next renewal.
            do! fleet.Sleep(if ttl = longTtl && renewals > 0 then 12.0 * random.NextDouble() else 0.5 + random.NextDouble())
            let node, began = Seq.randomChoiceWith random fleet.Nodes, journal.Seconds

            let leases, revision =
                V1Ext.Leases.LeasesClient(fleet.EndpointOf(node).V1), lineage.LeaderRevision(node, Layout.permanentTable)

            let judge problem =
                journal.Judge("leases", [ TwoLeaderSites ], journal.Answer(node.Name, Layout.permanentTable, revision, began), problem)

            renewals <- renewals - 1

            try
                let! _ = if renewals >= 0 then leases.RenewAsync(request, options ()) else leases.GetAsync(request, options ())
                if renewals >= 0 then validUntil <- began + lifetime
                judge None
            with :? RpcException as e ->
                if e.StatusCode = StatusCode.NotFound && journal.Seconds < validUntil && not (isBroken ()) then
                    judge (Some $"{node.Name} says %.3f{validUntil - journal.Seconds} s early that a lease has ended")

                if e.StatusCode = StatusCode.NotFound && journal.Seconds < validUntil then do! checkRival node
    }
