/// Limits on what a node keeps for followers and for the replies of writes.
module Regatta.Node.Tests.ReplyMemoryTests

open System
open System.Threading
open System.Threading.Channels
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Microsoft.AspNetCore.Connections
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Api.Transport
open Regatta.Node
open Regatta.Protocol
open Regatta.Server

let private noCancel = CancellationToken.None
let private mebibyte = 1L <<< 20

/// A node whose limits are those of a small heap.
let private withHeap (heap: int64) (environment: Startup.NodeEnvironment) (body: Clients -> Task<unit>) () =
    task {
        use scratch = new TempDirectory()
        let settings = [ "tables.names", "t"; "etcd.listen", "0=t"; "site-name", "lab" ]
        let options = Options.MemoryBudgets.ScaleToMemory(Nodes.options scratch.Path settings, heap * mebibyte)
        use! node = RegattaNode.StartAsync(options, environment, NullLoggerFactory.Instance, TimeProvider.System, noCancel)
        use clients = new Clients(node)
        do! body clients
    }

let private tinyHeapTest name body = Nodes.test name (fun () -> withHeap 4L (Startup.NodeEnvironment()) body ())

/// Returns a function that begins a call at a port of 8 MiB that is far over its limit.
let private fullPort () =
    let port = ClientConnections(ListenerLimits(10, 8L * mebibyte, 10, mebibyte), FakeTimeProvider(), NullLogger<_>.Instance)
    port.ForceReserve(16L * mebibyte)
    let connection = ClientConnection(port, new DefaultConnectionContext())
    fun () -> CallMemoryTracker(connection, Microsoft.AspNetCore.Http.DefaultHttpContext(), Unchecked.defaultof<_>)

let private batches =
    testCase "a batch that many followers wait with counts once, and different batches displace the oldest" (fun () ->
        let waiting, displaced = MemoryWaiterLimiter 100L, ResizeArray<Task>()

        let wait batch =
            waiting.TrackAsync(
                41L,
                batch,
                (fun task ->
                    displaced.Add task
                    task)
            )
            |> ignore

        List.iter wait (Bytes.ofLength 40 :: List.replicate 10 (Bytes.ofLength 40))
        Expect.isFalse (displaced.Exists(fun task -> task.IsCompleted)) "two batches fit"
        wait (Bytes.ofLength 40)
        Expect.equal (displaced.FindLastIndex(fun task -> task.IsCompleted)) 0 "the last one that a third batch displaces")

let private dropped =
    Nodes.test "a write whose reply is dropped for lack of memory is reported as applied" (fun () ->
        task {
            let call = fullPort ()
            let! first = Task.WhenAny [ for _ in 1..3 -> call().ReserveWriteReplyAsync(3L * mebibyte).AsTask() ]

            try
                do! first
                failtest "the reply was kept"
            with :? ServerException as e ->
                Expect.equal (e.Error.GeneralKind, string e.Outcome) (ErrorKind.Unknown, "Applied") "the error"
        })

let private shares =
    testCase "one site gets half of the memory for subscriptions" (fun () ->
        let limit = Replication.Feed.SubscriptionMemoryLimit 2048L
        let isRefused (site: string) = Expect.throwsT<ServerException> (fun () -> limit.Acquire site) site
        limit.Acquire "a"
        isRefused "a"
        limit.Acquire "b"
        isRefused "c"
        limit.Release "a"
        limit.Acquire "c")

let private subscriptions =
    tinyHeapTest "refused subscriptions take memory until they are sent, and too many end the stream" (fun clients ->
        task {
            use call = clients.Log.Follow()

            let subscribe (count: int) (request: Replication.FollowRequest) =
                request.Subscribe.AddRange [ for id in 1..count -> Replication.Subscribe(Id = uint64 id) ]
                call.RequestStream.WriteAsync request

            let refusals = ResizeArray()

            for round in 1..2 do
                do! subscribe 300 (Replication.FollowRequest())

                while refusals.Count < 300 * round do
                    let! _ = call.ResponseStream.MoveNext noCancel
                    refusals.AddRange call.ResponseStream.Current.Updates

            // The node now expects acknowledgements, and soon stops sending. If it ends the stream during a write, that is a reset.
            let! _ = Task.WhenAny [ subscribe 10_000 (Replication.FollowRequest(Acknowledged = 0UL)) ]
            let! status = Status.ofCall (Linq.AsyncEnumerable.CountAsync(call.ResponseStream.ReadAllAsync()).AsTask())
            Expect.contains [ StatusCode.ResourceExhausted; StatusCode.Cancelled ] status.StatusCode "the end of the stream"
        })

let private answers =
    tinyHeapTest "an etcd write whose reply would exceed the limit of one answer is refused, and writes nothing" (fun clients ->
        task {
            let kv = Etcd.KV.KVClient clients.Etcd
            let put key = Etcd.PutRequest(Key = Bytes.text key, Value = Bytes.ofLength 300_000)
            let delete key = kv.DeleteRangeAsync(Etcd.DeleteRangeRequest(Key = Bytes.text key, RangeEnd = Bytes.zero, PrevKv = true))
            let! _ = kv.PutAsync(put "a")
            let! _ = kv.PutAsync(put "b")
            let txn = Etcd.TxnRequest()
            txn.Success.Add(Etcd.RequestOp(RequestPut = put "c"))
            txn.Success.AddRange(Seq.replicate 2 (Etcd.RequestOp(RequestRange = Etcd.RangeRequest(Key = Bytes.text "c"))))
            let! previous = Status.ofCall (delete "a").ResponseAsync
            let! txnStatus = Status.ofCall (kv.TxnAsync txn).ResponseAsync

            Expect.allEqual
                [ previous.StatusCode; txnStatus.StatusCode ]
                StatusCode.ResourceExhausted
                "previous values, and reads of a put"

            let! fitting = delete "b"
            Expect.equal fitting.PrevKvs.Count 1 "keys from b on"
        })

let private tables =
    testCase "memory limits the number of tables, unless limits.max-tables is set" (fun () ->
        let maxTables configured heap =
            let options = Options.NodeOptions(OpenFiles = Regatta.Storage.OpenFileLimit(1_000_000L, ConfiguredMaxTables = configured))
            Options.MemoryBudgets.ScaleToMemory(options, heap * mebibyte).OpenFiles.MaxTables

        Expect.equal [ maxTables 0 144L; maxTables 0 768L; maxTables 500 144L ] [ 192; 1440; 500 ] "the limits")

/// Accepts everything, but never answers the first call that has a value.
let private stallingOnce (stalled: TaskCompletionSource) =
    { new Features.Releases.Guards.ISchemaEvaluator with
        member _.EvaluateAsync(inputs, token) =
            let answers = Channel.CreateUnbounded<string>()

            if Seq.length inputs = 1 || not (stalled.TrySetResult()) then
                inputs |> Seq.iter (fun _ -> answers.Writer.TryWrite "" |> ignore)

            answers.Reader.ReadAllAsync token }

let private drafts =
    Nodes.test "a reader's dry run that does not end delays no release" (fun () ->
        let stalled = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously

        let body (clients: Clients) =
            task {
                let releases, access = V1Ext.Releases.ReleasesClient clients.Invoker, V1Ext.Access.AccessClient clients.Invoker
                let plan = V1Ext.ReleasePlan(Guards = V1Ext.ReleaseGuards())
                plan.Rings.AddRange [ V1Ext.RingPlan(Name = "canary"); V1Ext.RingPlan(Name = "world") ]
                plan.Rings[0].Sites.Add "lab"
                plan.Guards.Schemas.Add(V1Ext.ValueSchema(Schema = "{}"))
                let deadline = Nullable((TimeProvider.System.GetUtcNow() + Nodes.testTimeout).UtcDateTime)
                // Without a deadline, the node would have five seconds to create three tables.
                let! _ = releases.InitAsync(V1Ext.InitReleasesRequest(Table = "t", Plan = plan), deadline = deadline)
                let! _ = clients.Kv.PutAsync(V1.PutRequest(Table = Bytes.text "t@draft", Key = Bytes.text "a", Value = Bytes.text "1"))
                let root, reader = Metadata(), Metadata()

                for identity, headers in [ "root", root; "reader", reader ] do
                    let! created = access.CreateTokenAsync(V1Ext.CreateTokenRequest(Who = identity), root)
                    headers.Add("authorization", $"Bearer {created.Token}")

                    let! _ =
                        access.GrantAsync(V1Ext.AccessRule(Who = identity, Tables = "*", Read = true, Admin = (identity = "root")), root)

                    ()

                let diff = V1Ext.ReleaseDiffRequest(Table = "t")
                use costly = releases.DiffAsync(diff, reader, deadline)
                do! stalled.Task
                let! _ = releases.DiffAsync(diff, root)
                let! _ = releases.StartAsync(V1Ext.StartReleaseRequest(Table = "t"), root)
                Expect.isFalse costly.ResponseAsync.IsCompleted "the dry run has ended"
            }

        withHeap 768L (Startup.NodeEnvironment(SchemaEvaluator = stallingOnce stalled)) body ())

let tests = testList "memory of replies" [ batches; dropped; shares; subscriptions; answers; tables; drafts ]
