/// Tests of calls that end with an exception.
module Regatta.Node.Tests.CallGuardTests

open System
open System.IO
open System.Net
open System.Reflection
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Grpc.Net.Client
open Microsoft.AspNetCore.Http.Features
open Microsoft.Extensions.Logging
open Regatta.Api.Messages
open Regatta.Api.Transport
open Regatta.Node.Options
open Regatta.Server.Options
open Regatta.Node.Tests.FakeNodes
open Regatta.Protocol.V1

let private createGuard (loggers: RecordingLoggers) =
    CallGuard(GrpcCallMetrics(new Diagnostics.Metrics.Meter "Test"), (loggers :> ILoggerFactory).CreateLogger<CallGuard>())

let private logged (loggers: RecordingLoggers) = [ for entry in loggers.AtLeast LogLevel.Error -> entry.Message ]

/// The status, and the node's log messages.
let private translated (cause: exn) isCancelled =
    use loggers = new RecordingLoggers()
    let status = (createGuard loggers).Translate(cause, DirectCall(DateTime.MaxValue, CancellationToken isCancelled)).Error
    (V1Errors.StatusOf status).StatusCode, logged loggers

/// Serves one call of Watch.
type private SingleCallService
    (serve: IAsyncStreamReader<WatchRequest> -> IServerStreamWriter<WatchResponse> -> ServerCallContext -> Task<unit>) =
    inherit KV.KVBase()
    let ended = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
    member _.Ended = ended.Task

    override _.Watch(requests, replies, context) =
        task {
            try
                do! serve requests replies context
            finally
                ended.SetResult()
        }

/// Waits until its client has disconnected, then runs an action.
let private afterClientLeft
    (operation: _ -> _ -> Task)
    requests
    (replies: IServerStreamWriter<WatchResponse>)
    (context: ServerCallContext)
    =
    task {
        let left = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
        use _ = context.CancellationToken.Register(fun () -> left.SetResult())
        // The client learns that the call is here.
        do! replies.WriteAsync(WatchResponse())
        do! left.Task
        do! operation requests replies
    }

/// Runs an action in the moment of its deadline: the library has completed the response, and has not cancelled the call yet.
let private atDeadline (operation: _ -> _ -> Task) _ replies (context: ServerCallContext) =
    task {
        let http = context.GetHttpContext()
        let action = TaskCompletionSource<Task>()
        // The client must not cancel the call first.
        http.RequestAborted <- CancellationToken.None

        // The library resets the stream between its two steps.
        http.Features.Set<IHttpResetFeature>
            { new IHttpResetFeature with
                member _.Reset _ = action.SetResult(task { do! operation replies context }) }

        // What the library's timer calls.
        let hidden = BindingFlags.Instance ||| BindingFlags.NonPublic
        let deadline = nonNull ((nonNull (context.GetType().GetField("DeadlineManager", hidden))).GetValue context)
        do! nonNull ((nonNull (deadline.GetType().GetMethod("DeadlineExceededAsync", hidden))).Invoke(deadline, [||])) :?> Task
        do! action.Task.Unwrap()
    }

/// The log messages of a call to the service.
let private logsOf (service: KV.KVBase) (call: GrpcChannel -> Task<unit>) =
    task {
        use loggers = new RecordingLoggers()
        let add (endpoints: IGrpcServiceRegistry) = endpoints.Add(fun binder -> KV.BindService(binder, service))

        use server =

            let connections =
                ClientConnections(
                    ListenerLimits(100, 1L <<< 30, 100, 4L <<< 20),
                    TimeProvider.System,
                    (loggers :> ILoggerFactory).CreateLogger<ClientConnections>()
                )

            GrpcServerBuilder.Build(
                "api.address",
                ListenAddress(IPAddress.Loopback, 0),
                null,
                PortCallPolicy(createGuard loggers, Func<_, _> V1Errors.StatusOf),
                add,
                connections,
                loggers
            )

        do! server.StartAsync CancellationToken.None

        do!
            task {
                use channel = GrpcChannel.ForAddress(server.Address.ToString())
                do! call channel
            }

        do! server.StopAsync CancellationToken.None
        return logged loggers
    }

let private disconnectCase name operation expected =
    testCaseAsync
        name
        (async {
            let service = SingleCallService(afterClientLeft operation)

            let leave (channel: GrpcChannel) =
                task {
                    use call = KV.KVClient(channel).Watch()
                    let! _ = call.ResponseStream.MoveNext CancellationToken.None
                    channel.Dispose()
                    do! service.Ended
                }

            let! messages = Async.AwaitTask(logsOf service leave)
            Expect.equal messages.Length (List.length expected) $"%A{messages}"

            for line, part in List.zip messages expected do
                Expect.stringContains line part "of what"
        })

/// Cancels a write that waits for the client. The thread that resets the stream is slow, so any other reset comes first.
let private cancelWaitingWrite _ (replies: IServerStreamWriter<WatchResponse>) (context: ServerCallContext) =
    task {
        let http = context.GetHttpContext()
        let stream = http.Features.GetRequiredFeature<IHttpResetFeature>()

        http.Features.Set<IHttpResetFeature>
            { new IHttpResetFeature with
                member _.Reset code =
                    http.RequestAborted.WaitHandle.WaitOne(TimeSpan.FromSeconds 1.) |> ignore
                    stream.Reset code }

        use stall = new CancellationTokenSource()
        let write = replies.WriteAsync(WatchResponse(ChainHash = Bytes.ofLength 2_000_000), stall.Token)
        do! stall.CancelAsync()
        do! write
    }

let private slowClient =
    Nodes.test "a write that is cancelled while it waits for the client ends its call with CANCELLED" (fun () ->
        task {
            let service = SingleCallService cancelWaitingWrite

            let readLate (channel: GrpcChannel) =
                task {
                    use call = KV.KVClient(channel).Watch()
                    do! service.Ended
                    let! status = Status.ofCall (call.ResponseStream.MoveNext CancellationToken.None)
                    Expect.equal status.StatusCode StatusCode.Cancelled status.Detail
                }

            let! messages = logsOf service readLate
            Expect.isEmpty messages "errors in the log"
        })

let private deadlineCase name operation =
    Nodes.test name (fun () ->
        task {
            let service = SingleCallService(atDeadline operation)

            let wait (channel: GrpcChannel) =
                task {
                    use _ = KV.KVClient(channel).Watch(deadline = DateTime.UtcNow.AddHours 1.0)
                    do! service.Ended
                }

            let! messages = logsOf service wait
            Expect.isEmpty messages $"%A{messages}"
        })

let tests =
    testList
        "a call that fails"
        [ testCase "is cancelled if the client has disconnected, else too late or a logged internal error"
          <| fun () ->
              let reset = IOException "The client reset the request stream."
              Expect.equal (translated (OperationCanceledException()) true) (StatusCode.Cancelled, []) "the client has left"
              Expect.equal (translated reset true) (StatusCode.Cancelled, []) "the client has left"
              Expect.equal (translated (OperationCanceledException()) false) (StatusCode.DeadlineExceeded, []) "nobody has left"
              let code, messages = translated reset false
              Expect.equal code StatusCode.Internal "nobody has left"
              Expect.hasLength messages 1 "told to the operator"
              Expect.stringContains messages.Head "please report this" "as a mistake"

          testCase "is UNAVAILABLE if its table was closed"
          <| fun () -> Expect.equal (translated (Regatta.Core.TableClosedException "table") false) (StatusCode.Unavailable, []) "no mistake"

          disconnectCase
              "has made no mistake if it writes when the client has left"
              (fun _ replies -> replies.WriteAsync(WatchResponse()))
              []
          disconnectCase
              "has made no mistake if it reads when the client has left"
              (fun requests _ -> requests.MoveNext CancellationToken.None :> Task)
              []
          slowClient
          deadlineCase "has made no mistake if it writes at its deadline" (fun replies _ -> replies.WriteAsync(WatchResponse()))
          deadlineCase "has made no mistake if it sends headers at its deadline" (fun _ context ->
              ReplyCompression.SetEncodingAsync("gzip", context))
          disconnectCase
              "has made one if it does what cannot be done, though the client has left"
              (fun _ _ -> Task.FromException(InvalidOperationException "there is nothing there"))
              [ "please report this" ] ]
