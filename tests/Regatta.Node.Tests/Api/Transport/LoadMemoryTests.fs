/// Load that exceeds a node's memory waits, or is refused.
module Regatta.Node.Tests.LoadMemoryTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Microsoft.AspNetCore.Connections
open Microsoft.AspNetCore.Connections.Features
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Api.RemoteSites
open Regatta.Api.Transport
open Regatta.Node
open Regatta.Protocol.Etcd
open Regatta.Server
open Regatta.Server.Kv.Reads

let private noCancel = CancellationToken.None
let private mebibyte = 1L <<< 20

let private port () =
    ClientConnections(ListenerLimits(10, 8L * mebibyte, 10, mebibyte), FakeTimeProvider(), NullLogger<ClientConnections>.Instance)

let private waiting =
    testCase "the oldest waiting call is refused if the waiting calls keep too much in memory" (fun () ->
        let port = port ()

        let call =
            CallMemoryTracker(ClientConnection(port, new DefaultConnectionContext()), Unchecked.defaultof<_>, Unchecked.defaultof<_>)

        port.ForceReserve(8L * mebibyte)
        let waits = [ for kept in [ 0L; 4L; 4L; 1L ] -> port.ReserveAsync(call, mebibyte, kept * mebibyte, noCancel).AsTask() ]
        Task.WaitAny [| for wait in waits -> wait |] |> ignore
        Expect.equal (waits |> List.map _.IsFaulted) [ false; true; false; false ] "which calls are refused")

let private renewals =
    testCase "a port without memory admits renewals of leases, but only a bounded number" (fun () ->
        let port = port ()
        let connection = ClientConnection(port, new DefaultConnectionContext())
        let pending = TaskCompletionSource()
        let serve = CallMemoryTracker.WithTracking(null, (fun _ -> pending.Task), (fun _ _ -> Task.CompletedTask))

        let admittedWith (headers: string list) (count: int) (service: Google.Protobuf.Reflection.ServiceDescriptor) (name: string) =
            let isAdmitted _ =
                let http = Microsoft.AspNetCore.Http.DefaultHttpContext()
                http.Features.Set connection
                http.Request.Path <- Microsoft.AspNetCore.Http.PathString $"/{service.FullName}/{service.FindMethodByName(name).Name}"
                headers |> List.iter (fun header -> http.Request.Headers[header] <- "true")
                not (serve.Invoke http).IsCompleted

            Seq.init count isAdmitted |> Seq.filter id |> Seq.length

        let admitted, forwarded = admittedWith [], Regatta.Protocol.V1Ext.Etcd.Descriptor
        port.ForceReserve(12L * mebibyte + 1L)
        Expect.isLessThan (admitted 20 KV.Descriptor "Put") 20 "puts"
        Expect.equal (admitted 20 forwarded "Call") 0 "forwarded writes"
        Expect.equal (admittedWith [ ForwardedCallHeaders.RenewalHeader ] 20 forwarded "Call") 20 "forwarded renewals"
        Expect.equal (admitted 20 Lease.Descriptor "LeaseKeepAlive") 20 "renewals of etcd's API"
        Expect.isTrue (List.contains (admitted 1000 Regatta.Protocol.V1Ext.Leases.Descriptor "Renew") [ 50..200 ]) "a flood of renewals"
        pending.SetResult())

let private buffers =
    Nodes.test "the connection with the most unread bytes is closed when a port buffers too much" (fun () ->
        task {
            let port = port ()

            let connect mebibytes =
                let context = new DefaultConnectionContext()

                context.Features.Set<IMemoryPoolFeature>
                    { new IMemoryPoolFeature with
                        member _.MemoryPool = Buffers.MemoryPool<byte>.Shared }

                port.ServeAsync(
                    context,
                    fun _ ->
                        for _ in 1..mebibytes do
                            (nonNull (context.Features.Get<IMemoryPoolFeature>())).MemoryPool.Rent(1 <<< 20) |> ignore

                        Task.Delay(Timeout.InfiniteTimeSpan, TimeProvider.System, context.ConnectionClosed)
                )

            let served = List.map connect [ 2; 12; 4 ]
            let! _ = Task.WhenAny served
            Expect.equal (served |> List.map _.IsCompleted) [ false; true; false ] "which connections are closed"
        })

let private reads =
    Nodes.test "long reads that collect much finish one after the other" (fun () ->
        task {
            let scheduler = ReadScheduler(1, MemoryBudget = ReadMemoryBudget 100_000L)
            let held, peak = ref 0, ref 0
            use queued = new ManualResetEventSlim()

            let read () =
                let records = ResizeArray()

                Func<int64, bool>(fun _ ->
                    queued.Wait()
                    records.Add(Array.zeroCreate<byte> 10_000)
                    peak.Value <- max peak.Value (held.Value + 1)
                    held.Value <- held.Value + (if records.Count = 7 then -6 else 1)
                    records.Count = 7)

            let running = [ for _ in 1..20 -> scheduler.CollectAsync(read (), true, noCancel).AsTask() ]
            queued.Set()
            do! Task.WhenAll running
            Expect.isLessThanOrEqual peak.Value 18 "records in memory: the limit, and one read"
        })

let private backlog =
    Nodes.test "a replication stream pauses while its backlog is full, and ends if that stalls at twice the limit" (fun () ->
        task {
            let clock = FakeTimeProvider()
            let backlog = UnappliedUpdateLimiter(10_000L, clock)
            use inbox = new UnappliedUpdateLimiter.SubscriptionInbox(backlog)

            let overfill () =
                inbox.Add(Regatta.Protocol.Replication.TableUpdate(Commands = Bytes.ofLength 11_000))
                let room = backlog.WaitForCapacityAsync(noCancel).AsTask()
                Expect.isFalse room.IsCompleted "the stream reads on"
                room

            let paused = overfill ()
            let! _ = inbox.TakeAsync noCancel
            inbox.ReleaseDequeuedBytes()
            let! _ = paused

            for expected in [ true; false ] do
                let stalled = overfill ()
                clock.Advance(TimeSpan.FromSeconds 1.)
                let! continues = stalled
                Expect.equal continues expected "whether the stream continues"
        })

let private revisions =
    testCase "a watch stream that finds the revision buffers full is told to resume, and frees its share" (fun () ->
        let buffers, held = Kv.Watches.WatchBufferBudget 100L, [| 0L; 0L |]

        let resize (stream, bytes) =
            try
                buffers.Resize(&held[stream], bytes)
                "fits"
            with :? ServerException as e ->
                string e.Error.GeneralKind

        let outcomes = List.map resize [ 0, 60L; 1, 40L; 1, 41L; 0, 100L; 0, 101L ]
        Expect.equal outcomes [ "fits"; "fits"; "Unavailable"; "fits"; "ResourceExhausted" ] "the outcomes")

let private imports =
    Nodes.test "the parts of an imported batch count as call memory, and may exceed their connection's share" (fun () ->
        Nodes.using [ "limits.max-call-bytes", "16MiB" ] (fun node ->
            task {
                let ports = node.Node.Services.GetService typeof<Composition.PortFactory> |> nonNull :?> Composition.PortFactory
                use call = Regatta.Protocol.V1Ext.Import.ImportClient(node.Clients.Invoker).Apply()
                let part = Regatta.Protocol.V1Ext.ImportApplyRequest(Table = "t", More = true)
                part.Changes.Add(Regatta.Protocol.V1Ext.ImportedKey(Kv = Regatta.Protocol.Mvcc.KeyValue(Value = Bytes.ofLength 500_000)))

                for _ in 1..10 do
                    do! call.RequestStream.WriteAsync part
                    let! wantsMore = call.ResponseStream.MoveNext noCancel
                    Expect.isTrue wantsMore "the node asks for the next part"

                Expect.isGreaterThan ports.ClientConnections.ReservedBytes 5_000_000L "the bytes that are counted"
            }))

/// Runs the body on a node with a heap of 64 MiB.
let private withSmallNode (settings: (string * string) list) (body: Clients -> Task<unit>) =
    task {
        use scratch = new TempDirectory()
        let options = Options.MemoryBudgets.ScaleToMemory(Nodes.options scratch.Path settings, 64L * mebibyte)

        use! node =
            RegattaNode.StartAsync(options, Startup.NodeEnvironment(), NullLoggerFactory.Instance, TimeProvider.System, noCancel)

        use clients = new Clients(node)
        do! body clients
    }

let private tinyChanges =
    Nodes.test "an imported batch is refused if the objects of its changes would take a quarter of the heap" (fun () ->
        withSmallNode [] (fun clients ->
            task {
                use call = Regatta.Protocol.V1Ext.Import.ImportClient(clients.Invoker).Apply()
                let part = Regatta.Protocol.V1Ext.ImportApplyRequest(Table = "t", More = true)
                part.Changes.AddRange(Seq.replicate 4096 (Regatta.Protocol.V1Ext.ImportedKey()))

                for _ in 1..16 do
                    do! call.RequestStream.WriteAsync part
                    let! wantsMore = call.ResponseStream.MoveNext noCancel
                    Expect.isTrue wantsMore "the node asks for the next part"

                do! call.RequestStream.WriteAsync part
                let! status = Status.ofCall (call.ResponseStream.MoveNext noCancel)
                Expect.stringContains status.Detail "more than 65536 imported changes" "the refusal"
            }))

let private transactions =
    Nodes.test "the ranges of an etcd transaction share the limit of one answer, also at past revisions" (fun () ->
        withSmallNode [ "tables.names", "t"; "etcd.listen", "0=t" ] (fun clients ->
            task {
                let kv, key = KV.KVClient clients.Etcd, Bytes.text "k"
                let! put = kv.PutAsync(PutRequest(Key = key, Value = Bytes.ofLength 1_000_000))

                for revision in [ 0L; put.Header.Revision ] do
                    for count, expected in [ 8, StatusCode.OK; 9, StatusCode.ResourceExhausted ] do
                        let txn = TxnRequest()
                        txn.Success.AddRange(Seq.replicate count (RequestOp(RequestRange = RangeRequest(Key = key, Revision = revision))))
                        let! status = Status.ofCall (kv.TxnAsync(txn).ResponseAsync)
                        Expect.equal status.StatusCode expected $"{count} values at revision {revision}"

                    let! _ = kv.DeleteRangeAsync(DeleteRangeRequest(Key = key))
                    ()
            }))

let private json =
    Nodes.test "compact JSON keeps the spaces within strings" (fun () ->
        task {
            use body = new MemoryStream()
            let http = Microsoft.AspNetCore.Http.DefaultHttpContext()
            http.Response.Body <- body
            use reply = new Regatta.Api.Http.ChunkedJsonReply(Member(Name = "a \" b \\", IsLearner = true), JsonFormatter.Default, true)
            do! reply.SendResponseAsync http
            Expect.equal (Text.Encoding.UTF8.GetString(body.ToArray())) """{"name":"a \" b \\","isLearner":true}""" "the body"
        })

let tests =
    testList "memory under load" [ renewals; waiting; buffers; reads; backlog; revisions; imports; tinyChanges; transactions; json ]
