/// Holders of locks write to what the locks guard, each time with the number that fences them: the create revision of the lock's key. Meanwhile clocks
/// jump, nodes are paused or killed, and the leader site changes.
module Regatta.EndToEnd.Tests.Etcd.LockTests

open System
open System.Collections.Concurrent
open System.Collections.Generic
open System.Diagnostics
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

let private guardedPrefix = "guarded/"
let private callOptions () = CallOptions(deadline = Nullable(DateTime.UtcNow.AddSeconds 20.))

let private hasExpired (error: RpcException) =
    List.contains error.Status.Detail [ "etcdserver: requested lease not found"; "mutex: session is expired" ]

/// Waits for a lock, and writes as its holder until it no longer is, or has enough. Then it gives the lock back, or forgets it.
let private holdLock (client: EtcdClient) (random: Random) (number: int) (name: string) (accepted: ConcurrentBag<int64 * string>) =
    task {
        let! lease = client.Lease.LeaseGrantAsync(LeaseGrantRequest(TTL = 2L), callOptions ()).ResponseAsync
        let! lock = client.Lock.LockAsync(LockRequest(Name = text name, Lease = lease.ID), callOptions ()).ResponseAsync
        let! response = client.Kv.RangeAsync(RangeRequest(Key = lock.Key), callOptions ()).ResponseAsync

        match Seq.tryHead response.Kvs with
        | None -> ()
        | Some key ->
            let value = $"{key.CreateRevision} {number}"
            let request = TxnRequest()
            request.Success.Add(RequestOp(RequestPut = PutRequest(Key = text (guardedPrefix + name), Value = text value)))

            request.Compare.Add(
                Compare(
                    Key = lock.Key,
                    Target = Compare.Types.CompareTarget.Create,
                    Result = Compare.Types.CompareResult.Equal,
                    CreateRevision = key.CreateRevision
                )
            )

            let mutable remaining = random.Next(1, 5)

            while remaining > 0 do
                let! answer = client.Kv.TxnAsync(request, callOptions ()).ResponseAsync
                remaining <- if answer.Succeeded then remaining - 1 else 0
                if answer.Succeeded then accepted.Add(answer.Header.Revision, value)

            if random.Next 4 > 0 then
                let! _ = client.Lock.UnlockAsync(UnlockRequest(Key = lock.Key), callOptions ()).ResponseAsync
                ()
    }

/// All values that the guarded keys have had, by revision.
let private history (client: EtcdClient) =
    task {
        let! _ = client.Kv.PutAsync(PutRequest(Key = text (guardedPrefix + "end")), options ()).ResponseAsync
        use watch = client.Watch.Watch()
        let create = WatchCreateRequest(Key = text guardedPrefix, RangeEnd = text "guarded0", StartRevision = 2L)
        do! watch.RequestStream.WriteAsync(WatchRequest(CreateRequest = create))
        let values = SortedDictionary<int64, string * string>()
        let mutable isRunning = true

        while isRunning do
            let! hasNext = watch.ResponseStream.MoveNext CancellationToken.None
            Expect.isTrue hasNext "the watch goes on"

            for event in watch.ResponseStream.Current.Events do
                let name = event.Kv.Key.ToStringUtf8()

                if name = guardedPrefix + "end" then
                    isRunning <- false
                else
                    values.Add(event.Kv.ModRevision, (name, event.Kv.Value.ToStringUtf8()))

        return values
    }

/// One fault; it is over when the task ends. True: the leader site has changed.
let private injectFault (sites: Sites) (clocks: NodeClocks) (random: Random) =
    task {
        let index = random.Next sites.Nodes.Length

        match random.Next 4 with
        | 0 ->
            do! sites.Restart index
            return false
        | 1 ->
            sites.Nodes[index].Process.Pause()
            do! Task.Delay(random.Next 4000, CancellationToken.None)
            sites.Nodes[index].Process.Resume()
            return false
        | 2 when NodeClocks.CanBeSet ->
            clocks.Jump(index, TimeSpan.FromMinutes(float (random.Next(-5000, 5000))))
            return false
        | _ ->
            let ports = if random.Next 2 = 0 then sites.Follower else sites.Leader.Head
            use client = new Client(ports.Clients, Launch.table, TimeSpan.FromSeconds 20.)

            try
                let! _ = client.Promote false
                return true
            with :? RpcException ->
                // It leads already, or the other site cannot hand over now.
                return false
    }

let private fencing =
    testCase "no two holders of a lock write with the same fencing number, and none after a later holder" (fun () ->
        use scratch = new TempDirectory()
        let clocks = NodeClocks scratch
        let holders, seconds = Scale.pick 20 200, Scale.pick 10 600

        (withClocks clocks (3, 1) (fun sites ->
            task {
                let clients = [| for ports in sites.Follower :: sites.Leader -> new EtcdClient(ports.Etcd) |]
                let clock = Stopwatch.StartNew()
                let isOver () = clock.Elapsed.TotalSeconds > float seconds
                let accepted = ConcurrentBag<int64 * string>()

                let holding =
                    [ for number in 1..holders ->
                          task {
                              let random = Random(Seed.current + number)

                              while not (isOver ()) do
                                  try
                                      do!
                                          holdLock
                                              clients[random.Next clients.Length]
                                              random
                                              number
                                              $"lock-{number % (holders / 5)}"
                                              accepted
                                  with
                                  | :? RpcException as error when isNodeLossError error -> ()
                                  // The lease ended while the holder waited.
                                  | :? RpcException as error when hasExpired error -> ()
                          } ]

                let random = Random Seed.current

                let mutable changes = 0

                while not (isOver ()) do
                    let! hasChanged = injectFault sites clocks random
                    if hasChanged then changes <- changes + 1

                let! _ = Task.WhenAll holding
                let! history = history clients[1]

                for revision, value in accepted do
                    Expect.equal (snd history[revision]) value $"the write of revision {revision} is there"

                for name, writes in history.Values |> Seq.groupBy fst do
                    let writes = [ for _, value in writes -> let parts = value.Split ' ' in int64 parts[0], parts[1] ]

                    for (fence, holder), (next, other) in List.pairwise writes do
                        Expect.isGreaterThanOrEqual next fence $"{name}: {other} writes after a later holder, {holder}"
                        if next = fence then Expect.equal other holder $"{name}: two holders have number {fence}"

                printfn $"{history.Count} guarded writes, {accepted.Count} acknowledged; {changes} changes of the leader site"

                for client in clients do
                    (client :> IDisposable).Dispose()
            }))
            .GetAwaiter()
            .GetResult())

let tests = testList "locks" [ fencing ]
