namespace Regatta.Chaos

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Protocol.Channels
open Regatta.Testing.Nodes

/// What the clients of a crowd share: one table, their own connections to every node, and their findings. Thread-safe.
type CrowdContext(run: RunContext) =
    let connect (node: NodeId) = Channels.withTimeouts (run.Fleet.Ports node).Clients run.Fleet.ClientCertificates

    let channels =
        [| for node in run.Fleet.Topology.AllNodes do
               for _ in 1..30 -> connect node |]

    let findings = ConcurrentQueue<string * string>()

    static member Table = "crowd"

    /// Set before the history break begins. Until then, no watch may end as compacted, and no lease may end early.
    member val MayHaveBroken = false with get, set

    member _.Seconds = run.Journal.Clock.Seconds
    member _.AnyNode(rng: Random) = channels[rng.Next channels.Length].Current.Invoker
    member _.Report(check: string, finding: string) = findings.Enqueue((check, finding))

    member _.FindingsOf(check: string) =
        [ for name, finding in findings do
              if name = check then finding ]

    interface IDisposable with
        member _.Dispose() = channels |> Array.iter _.Dispose()

module internal CrowdCalls =
    let table = Calls.bytes CrowdContext.Table
    let options () = Calls.withTimeout 10.0 ""
    let pause (seconds: float) = Task.Delay(TimeSpan.FromSeconds seconds, TimeProvider.System)

    let put (node: CallInvoker) (key: string) (lease: int64) =
        V1.KV.KVClient(node).PutAsync(V1.PutRequest(Table = table, Key = Calls.bytes key, Lease = lease), options ()).ResponseAsync

    /// Returns the revision of the read, and the key's version, which is 0 if it does not exist.
    let read (node: CallInvoker) (key: string) =
        task {
            let request = V1.RangeRequest(Table = table, Key = Calls.bytes key, Consistency = V1.Consistency.Global)
            let! reply = V1.KV.KVClient(node).RangeAsync(request, options ()).ResponseAsync
            return int64 reply.Header.Revision, reply.Kvs |> Seq.sumBy _.Version
        }

/// Watches a key that seldom changes, and resumes at any node after its last event. Each put raises the key's version by one, so the
/// versions show whether it gets every change once and in order.
type CrowdWatcher(crowd: CrowdContext, key: string, seed: int) =
    let rng = Random seed

    /// The last revision and version that the watcher has seen. None: it must read the key.
    let mutable position: (int64 * int64) option = None
    let mutable hasSeenBreak = false

    let receive (message: V1.WatchResponse) =
        for event in message.Events do
            let _, version = position.Value

            if event.Kv.Version <> version + 1L then
                crowd.Report(CrowdWatcher.Check, $"a watcher of {key} got version {event.Kv.Version} after {version}")

            position <- Some(event.Kv.ModRevision, event.Kv.Version)

        if not (isNull message.End) && message.End.OldestRevision > 0UL then
            if not crowd.MayHaveBroken then crowd.Report(CrowdWatcher.Check, $"a watch of {key} ended: {message.End.Reason}")
            hasSeenBreak <- true
            position <- None

    let watchAt (node: CallInvoker) (stop: CancellationToken) =
        task {
            if position.IsNone then
                let! current = CrowdCalls.read node key
                position <- Some current

            let start = uint64 (fst position.Value + 1L)
            let create = V1.CreateWatch(WatchId = 1L, Table = CrowdCalls.table, Key = Calls.bytes key, StartRevision = start)
            use call = V1.KV.KVClient(node).Watch(cancellationToken = stop)
            do! call.RequestStream.WriteAsync(V1.WatchRequest(Create = create))
            let mutable isOpen = true

            while isOpen do
                let! hasNext = call.ResponseStream.MoveNext CancellationToken.None
                if hasNext then receive call.ResponseStream.Current
                isOpen <- hasNext && isNull call.ResponseStream.Current.End
        }

    static member Check = "watchers of the crowd"
    member _.Key = key
    member _.Version = position |> Option.map snd
    member _.HasSeenBreak = hasSeenBreak

    member _.Run(stop: CancellationToken) : Task =
        task {
            while not stop.IsCancellationRequested do
                let! _ = Calls.tryCall (fun () -> watchAt (crowd.AnyNode rng) stop)
                do! CrowdCalls.pause 0.2
        }

/// Keeps one key with a lease, at any node. It takes a new lease if it loses one.
type LeaseHolder(crowd: CrowdContext, key: string, seed: int) =
    let rng = Random seed
    let mutable lease = 0L
    let mutable hasKey = false

    /// The lease must last until this second of the run's clock.
    let mutable promisedUntil = 0.0
    let mutable leasesBeforeBreak = 0
    let mutable hasLeaseFromAfterBreak = false

    let grant (node: CallInvoker) =
        task {
            let startedAt, isAfterBreak = crowd.Seconds, crowd.MayHaveBroken
            let request = V1Ext.GrantLeaseRequest(Table = CrowdCalls.table, TtlSeconds = LeaseHolder.TtlSeconds)
            let! granted = V1Ext.Leases.LeasesClient(node).GrantAsync(request, CrowdCalls.options ()).ResponseAsync
            lease <- granted.Id
            promisedUntil <- startedAt + float granted.LeftSeconds
            if isAfterBreak then hasLeaseFromAfterBreak <- true else leasesBeforeBreak <- leasesBeforeBreak + 1
        }

    let renew (node: CallInvoker) =
        task {
            let startedAt = crowd.Seconds
            let request = V1Ext.LeaseRequest(Table = CrowdCalls.table, Id = lease)
            let! renewed = V1Ext.Leases.LeasesClient(node).RenewAsync(request, CrowdCalls.options ()).ResponseAsync
            promisedUntil <- startedAt + float renewed.LeftSeconds
        }

    let onLost () =
        if not crowd.MayHaveBroken && crowd.Seconds < promisedUntil then
            crowd.Report(LeaseHolder.Check, $"the lease of {key} ended %.0f{promisedUntil - crowd.Seconds} s early")

        lease <- 0L
        hasKey <- false

    let keep (node: CallInvoker) =
        task {
            try
                if lease = 0L then do! grant node else do! renew node

                if not hasKey then
                    let! _ = CrowdCalls.put node key lease
                    hasKey <- true
            with :? RpcException as e when ErrorDetails.Of(e).Reason = "LEASE_NOT_FOUND" ->
                onLost ()
        }

    static member Check = "leases of the crowd"
    static member TtlSeconds = 180L
    member _.HasKey = hasKey

    /// Whether it kept one lease until the history break.
    member _.HasKeptLease = leasesBeforeBreak = 1
    member _.HasSeenBreak = hasLeaseFromAfterBreak

    member _.Run(stop: CancellationToken) : Task =
        task {
            let interval = float LeaseHolder.TtlSeconds / 3.0
            let mutable delay = rng.NextDouble() * interval

            while not stop.IsCancellationRequested do
                let sleep = Task.Delay(TimeSpan.FromSeconds delay, TimeProvider.System, stop)
                do! sleep.ConfigureAwait ConfigureAwaitOptions.SuppressThrowing

                if not stop.IsCancellationRequested then
                    let! answer = Calls.tryCall (fun () -> keep (crowd.AnyNode rng))
                    delay <- if answer.IsSome && hasKey then interval else 1.0 + 4.0 * rng.NextDouble()
        }
