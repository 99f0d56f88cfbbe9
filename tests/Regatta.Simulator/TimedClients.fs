namespace Regatta.Simulator

open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos.Operators
open Regatta.Protocol

/// The clients whose promises are about time, which only a simulation knows exactly: bounded staleness, global reads and leases.
type TimedClients(fleet: Fleet) =
    static let ttl = 4L

    let journal, draw = fleet.Journal, fleet.World.Scheduler.Random
    let history = journal.History
    let table = Calls.bytes Layout.kept
    let stop = new CancellationTokenSource()
    let any () = List.randomChoiceWith draw fleet.Endpoints
    let options (node: Endpoint) = Calls.timed node.Clock 4.0 fleet.Tokens.Admin

    /// Who read when, the revision, and the time before which it must have all acknowledged writes.
    let reads = ResizeArray<string * Period * int64 * int64>()

    /// Leases that were gone before their time, from the grant on.
    let early = ResizeArray<string * Period>()

    let read () =
        task {
            let node, began, kind = any (), history.Now, draw.Next 4
            let request = V1.RangeRequest(Table = table, Key = Calls.bytes Layout.anchor)
            if kind = 0 then request.Consistency <- V1.Consistency.Global
            if kind = 1 then request.MaxStalenessMs <- 50UL
            use call = V1.KV.KVClient(node.V1).RangeAsync(request, options node)
            let! reply = call.ResponseAsync

            let add (what: string) (milliseconds: int64) =
                reads.Add(
                    $"{what} at {node.Name}",
                    { Began = began; Ended = history.Now },
                    int64 reply.Header.Revision,
                    began - milliseconds * 1000L
                )

            match kind, call.GetTrailers().GetValue "regatta-staleness-ms" with
            | 0, _ -> add "a global read" 0L
            | 1, _ -> add "a read with a staleness of at most 50 ms" 50L
            | _, NonNull bound -> add $"a read that is said to be {bound} ms stale" (int64 bound)
            | _ -> ()
        }

    /// Attaches a key to a lease, renews it a few times at any nodes, and watches it expire.
    let lease () =
        task {
            let first, granted = any (), history.Now

            let! lease =
                V1Ext.Leases.LeasesClient(first.V1).GrantAsync(V1Ext.GrantLeaseRequest(Table = table, TtlSeconds = ttl), options first)

            let put = Etcd.PutRequest(Key = Calls.bytes $"lock/{lease.Id}", Lease = lease.Id)
            let! _ = Etcd.KV.KVClient(first.Etcd[Layout.kept]).PutAsync(put, options first)
            let request = V1Ext.LeaseRequest(Table = table, Id = lease.Id)
            let mutable renewals = draw.Next 8
            let mutable safeUntil = granted + ttl * 1_000_000L

            while history.Now < safeUntil && not stop.IsCancellationRequested do
                do! fleet.Sleep(0.5 + draw.NextDouble())
                let node, began = any (), history.Now
                let leases = V1Ext.Leases.LeasesClient node.V1
                renewals <- renewals - 1

                try
                    let! _ = if renewals >= 0 then leases.RenewAsync(request, options node) else leases.GetAsync(request, options node)
                    if renewals >= 0 then safeUntil <- began + ttl * 1_000_000L
                with :? RpcException as e ->
                    if e.StatusCode = StatusCode.NotFound && history.Now < safeUntil then
                        early.Add(
                            $"{node.Name} says {(safeUntil - history.Now) / 1000L} ms early",
                            { Began = granted; Ended = history.Now }
                        )
        }

    let repeat (pause: float) (step: unit -> Task<unit>) : Task =
        task {
            while not stop.IsCancellationRequested do
                let! _ = Calls.attempt step
                do! fleet.Sleep(2.0 * pause * draw.NextDouble())
        }

    let running = [ repeat 0.6 read; repeat 0.6 read; repeat 1.0 lease ]

    member _.Stop() = Task.WhenAll(stop.CancelAsync() :: running)

    /// `mayLoseWrites`: whether an operator's command may have made a history break during a period.
    member _.Check(mayLoseWrites: Period -> bool) =
        let isSplit = HistoryChecks.isSplit history.Entries

        let writes =
            [ for entry in history.Entries do
                  match entry.Event with
                  | Written(table, revision, _, _) when table = Layout.kept -> entry, revision
                  | _ -> () ]

        for reader, during, revision, due in reads do
            for write, written in writes do
                if write.During.Ended < due && written > revision && not (isSplit during) then
                    journal.Finds("staleness", $"{reader} at %.3f{float during.Began / 1e6} s lacks the write of {HistoryChecks.who write}")

        for text, during in early do
            if not (mayLoseWrites during) then
                journal.Finds("leases", $"at %.3f{float during.Ended / 1e6} s {text} that a lease has ended")
