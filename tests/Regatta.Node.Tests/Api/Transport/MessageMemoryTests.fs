/// What a message may take once it is decompressed and parsed, and what strangers may take at all.
module Regatta.Node.Tests.MessageMemoryTests

open System
open System.IO
open System.Net.Http
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Microsoft.Extensions.DependencyInjection
open Microsoft.Extensions.Logging
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Api.RemoteSites
open Regatta.Api.Transport
open Regatta.Protocol.Mvcc
open Regatta.Protocol.Parsing
open Regatta.Protocol.V1
open Regatta.Server.Options
open Regatta.Testing

let private noCancel = CancellationToken.None
let private t = Bytes.text "t"
let private until condition = Followers.until (fun () -> Task.FromResult(if condition () then Some() else None))
let private repeated (part: byte array) length = Array.init length (fun at -> part[at % part.Length])

/// Unknown groups with one field each. They grow about a hundredfold.
let private groups = repeated [| 0x7buy; 8uy; 0uy; 0x7cuy |]

let private headers (pairs: (string * string) list) =
    let all = Metadata()
    pairs |> List.iter all.Add
    all

let private compressed encoding = [ "grpc-internal-encoding-request", encoding ]

/// Starts a call with one request, and leaves it open.
let private start (invoker: CallInvoker) (path: string) pairs (request: byte array) =
    task {
        let bytes = Marshallers.Create<byte array>(Func<_, _> id, Func<_, _> id)
        let names = path.Split '/'
        let method = Method(MethodType.DuplexStreaming, names[0], names[1], bytes, bytes)
        let call = invoker.AsyncDuplexStreamingCall(method, null, CallOptions(headers pairs))
        let! _ = Task.WhenAny [ call.RequestStream.WriteAsync request ]
        return call
    }

let private finalStatus (call: AsyncDuplexStreamingCall<_, _>) = Status.ofCall (call.ResponseStream.MoveNext noCancel)

/// The node must refuse the request before the client has ended it.
let private refuses code (text: string) invoker path pairs request =
    task {
        use! call = start invoker path pairs request
        let! status = finalStatus call
        Expect.equal (status.StatusCode, status.Detail.Contains text) (code, true) $"{path} {pairs}: {status}"
    }

let private post (url: string) (json: string) =
    task {
        use client = new HttpClient(new SocketsHttpHandler(UseProxy = false))
        use! reply = client.PostAsync(url, new StringContent(json, Headers.MediaTypeHeaderValue "application/json"))
        return! reply.Content.ReadAsStringAsync()
    }

/// A test with the least memory for calls that a node has by default. All of it must be free again at the end.
let private lowMemoryTest name (body: RunningNode -> Task<unit>) =
    Nodes.test name (fun () ->
        Nodes.using [ "tables.names", "t"; "etcd.listen", "0=t"; "limits.max-call-bytes", string (16 <<< 20) ] (fun node ->
            task {
                do! body node
                let port = node.Node.Services.GetRequiredService<Regatta.Node.Composition.GrpcPorts>().ClientPortConnections
                do! until (fun () -> port.ReservedBytes = 0L)
                Expect.isEmpty (node.Loggers.AtLeast LogLevel.Error) "errors in the log"
            }))

/// Adds the first rule, and returns the administrator's headers.
let private enableAccessRules (node: RunningNode) =
    task {
        let access = Regatta.Protocol.V1Ext.Access.AccessClient node.Clients.Invoker
        let! created = access.CreateTokenAsync(Regatta.Protocol.V1Ext.CreateTokenRequest(Who = "root"))
        let root = headers [ "authorization", $"Bearer {created.Token}" ]
        let! _ = access.GrantAsync(Regatta.Protocol.V1Ext.AccessRule(Who = "root", Tables = "*", Admin = true), root)
        return root
    }

let private largePut = PutRequest(Table = t, Key = t, Value = Bytes.ofLength 2_000_000)

let private growth =
    lowMemoryTest "a request that grows too much is refused, in calls, streams and JSON" (fun node ->
        task {
            let tooLarge = refuses StatusCode.ResourceExhausted "once it is parsed"
            do! tooLarge node.Clients.Invoker "regatta.v1.KV/Range" (compressed "gzip") (groups 4_000_000)
            do! tooLarge node.Clients.Invoker "regatta.v1.KV/Txn" [] (repeated [| 0x12uy; 0uy |] 1_000_000)
            do! tooLarge node.Clients.Invoker "regatta.v1.KV/Watch" [] (groups 1_000_000)
            do! tooLarge node.Clients.Etcd "etcdserverpb.KV/Put" [] (groups 1_000_000)
            do! refuses StatusCode.InvalidArgument "malformed" node.Clients.Invoker "regatta.v1.KV/Put" [] (Array.create 500_000 0x7buy)
            let etcd = node.Node.EtcdAddresses["t"]

            for url in [ $"{node.Node.RestAddress}/regatta.v1.KV/Txn"; $"{etcd}/v3/kv/txn" ] do
                let! answer = post url ("{\"compare\":[" + String.replicate 200_000 "{}," + "{}]}")
                Expect.stringContains answer "once it is parsed" url
        })

let private together =
    lowMemoryTest "requests that fit alone are refused when they grow too much together" (fun node ->
        task {
            let! calls = Task.WhenAll [ for _ in 1..24 -> start node.Clients.Invoker "regatta.v1.KV/Put" [] (groups 16_000) ]
            let! first = Task.WhenAny(Array.map finalStatus calls)
            let! status = first
            // On a slow machine, the node closes the connection instead.
            Expect.notEqual status.StatusCode StatusCode.OK "the first call that ends"
            calls |> Array.iter _.Dispose()
        })

let private legal =
    lowMemoryTest "the largest transaction and value are accepted in every encoding" (fun node ->
        task {
            let txn = TxnRequest(Table = t)

            for number in 1..10_000 do
                txn.Failure.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = Bytes.text $"{number}", Value = Bytes.ofLength 400)))

            let lookalike = PutRequest(Table = t, Key = t, Value = ByteString.CopyFrom(groups (2 <<< 20)))

            for pairs in [] :: List.map compressed [ "gzip"; "snappy"; "zstd" ] do
                let! _ = node.Clients.Kv.PutAsync(lookalike, headers pairs)
                let! reply = node.Clients.Kv.TxnAsync(txn, headers pairs)
                Expect.isTrue reply.Succeeded $"{pairs}"

            let! answer = post $"{node.Node.RestAddress}/regatta.v1.KV/Put" (string lookalike)
            Expect.stringContains answer "revision" "a put as JSON"
        })

let private strangers =
    lowMemoryTest "a stranger is refused before more than a small request is received, decompressed or parsed" (fun node ->
        task {
            let! root = enableAccessRules node
            let refused = refuses StatusCode.Unauthenticated "large request" node.Clients.Invoker

            for path in [ "regatta.v1.KV/Put"; "regatta.v1.KV/Watch"; "grpc.health.v1.Health/Check" ] do
                // Zeros are malformed, so a parser would give another error.
                do! refused path [] (Array.zeroCreate 20_000)
                do! refused path (compressed "zstd") (Array.zeroCreate 1_000_000)
                do! refused path [] (groups 4000)

            let! answer = post $"{node.Node.RestAddress}/regatta.v1ext.Access/GetSignIn" (String(' ', 20_000))
            Expect.stringContains answer "large request" "JSON"
            let! _ = node.Clients.Health.CheckAsync(Grpc.Health.V1.HealthCheckRequest(), headers (compressed "snappy"))
            let! _ = node.Clients.Kv.PutAsync(largePut, root)
            ()
        })

let private unfinished =
    lowMemoryTest "unfinished calls of strangers are aborted, and leave room for clients and health checks" (fun node ->
        task {
            let! root = enableAccessRules node
            let calls = Array.init 300 (fun _ -> node.Clients.Kv.Watch())
            let statuses = Array.map finalStatus calls
            do! until (fun () -> (statuses |> Array.filter _.IsCompleted).Length >= 150)
            let! _ = node.Clients.Health.CheckAsync(Grpc.Health.V1.HealthCheckRequest())
            let! _ = node.Clients.Kv.PutAsync(largePut, root)
            calls |> Array.iter _.Dispose()
        })

/// Runs a hostile site, and dials it as a node does.
let private withHostileSite (bind: ServiceBinderBase -> unit) (body: Regatta.Protocol.Channels.ChannelSet -> Task<unit>) =
    task {
        let time, loggers = TimeProvider.System, NullLoggerFactory.Instance
        use meter = new Diagnostics.Metrics.Meter "Test"

        let port =
            PortCallPolicy(CallGuard(GrpcCallMetrics meter, loggers.CreateLogger<_>()), Func<_, _> Regatta.Api.Messages.V1Errors.StatusOf)

        let connections = ClientConnections(ListenerLimits(10, 1L <<< 30, 10, 1L <<< 20), time, loggers.CreateLogger<_>())
        let address = ListenAddress(Net.IPAddress.Loopback, 0)
        use server = GrpcServerBuilder.Build("test", address, null, port, (fun services -> services.Add bind), connections, loggers)
        do! server.StartAsync noCancel
        let urls = Collections.Immutable.ImmutableArray.Create(Uri(string server.Address))
        let store = Regatta.Security.CertificateStore.OfSystem
        use channels = LeaderSiteChannelFactory.Open(urls, 1 <<< 20, 0, false, store, Nodes.options "unused" [], time, null)
        do! body channels
    }

let private replies =
    Nodes.test "a reply of another site is refused if it grows too much, or decompresses beyond the limit" (fun () ->
        let site =
            { new KV.KVBase() with
                member _.Range(_, _) = Task.FromResult(RangeResponse.Parser.ParseFrom(groups 100_000))
                member _.Put(_, _) = Task.FromResult(PutResponse(PrevKv = KeyValue(Value = largePut.Value))) }

        withHostileSite (fun binder -> KV.BindService(binder, site)) (fun channels ->
            task {
                let kv = KV.KVClient channels.Current.Invoker
                let! grown = Status.ofCall (kv.RangeAsync(RangeRequest()).ResponseAsync)
                Expect.stringContains grown.Detail "once it is parsed" "unknown groups"
                let! unpacked = Status.ofCall (kv.PutAsync(PutRequest(), headers (compressed "gzip")).ResponseAsync)
                Expect.equal unpacked.StatusCode StatusCode.ResourceExhausted "gzip"
            }))

let private nested =
    testCase "changes that are nested in an update are refused if they grow too much" (fun () ->
        let update = Regatta.Protocol.Replication.TableUpdate(Commands = ByteString.CopyFrom(groups 100_000))
        update.State <- Regatta.Protocol.Replication.ReplicateResponse()
        Expect.throwsT<InvalidDataException> (fun () -> ReplicationMessageMapper.ToItem update |> ignore) "unknown groups")

let private manyChanges =
    testCase "changes that never fit into a follower's memory once they are parsed lead to a snapshot" (fun () ->
        let changes = Regatta.Protocol.Replication.ReplicateCommandsResponse()
        let command = Regatta.Protocol.Mvcc.Command(Kv = KeyValue(Key = ByteString.CopyFromUtf8 "a key"))

        for revision in 1UL .. 10_000UL do
            changes.Commands.Add(Regatta.Protocol.Replication.ReplicateCommand(LeaderIndex = revision, Command = command))

        let itemWith (memory: int64) =
            let update = Regatta.Protocol.Replication.TableUpdate(Commands = changes.ToByteString())
            update.State <- Regatta.Protocol.Replication.ReplicateResponse()
            ReplicationMessageMapper.ToItem(update, RemoteMessageParser memory).Item.GetType().Name

        Expect.equal (List.map itemWith [ 100_000L; 100_000_000L ]) [ "UseSnapshot"; "Commands" ] "with little and with enough memory")

let private early =
    testCase "the parser stops soon after its budget is used up, and gives the budget back" (fun () ->
        let messages, bomb = RemoteMessageParser(4L <<< 20), groups 4_000_000
        let parse (bytes: byte array) = messages.Parse(RangeResponse.Parser, ReadOnlyMemory bytes)
        let before = GC.GetAllocatedBytesForCurrentThread()
        Expect.throwsT<InvalidDataException> (fun () -> parse bomb |> ignore) "unknown groups"
        Expect.isLessThan (GC.GetAllocatedBytesForCurrentThread() - before) (12L <<< 20) "allocated bytes"
        let page = RangeResponse()
        page.Kvs.AddRange(Seq.replicate 20_000 (KeyValue(Key = t)))
        Expect.isTrue (page.Equals(parse (page.ToByteArray()))) "a page of the smallest keys")

let tests =
    testList "message memory" [ growth; together; legal; strangers; unfinished; replies; nested; manyChanges; early ]
