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

let private guarded (loggers: RecordingLoggers) =
    CallGuard(CallStatistics(new Diagnostics.Metrics.Meter "Test"), (loggers :> ILoggerFactory).CreateLogger<CallGuard>())

let private logged (loggers: RecordingLoggers) = [ for entry in loggers.AtLeast LogLevel.Error -> entry.Message ]

/// The status, and the node's log messages.
let private translated (cause: exn) isCancelled =
    use loggers = new RecordingLoggers()
    let status = (guarded loggers).Translate(cause, DirectCall(DateTime.MaxValue, CancellationToken isCancelled)).Error
    (V1Errors.StatusOf status).StatusCode, logged loggers

/// Serves one call of Watch.
type private OneCall(serve: IAsyncStreamReader<WatchRequest> -> IServerStreamWriter<WatchResponse> -> ServerCallContext -> Task<unit>) =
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
let private afterClientLeft (does: _ -> _ -> Task) requests (replies: IServerStreamWriter<WatchResponse>) (context: ServerCallContext) =
    task {
        let left = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
        use _ = context.CancellationToken.Register(fun () -> left.SetResult())
        // The client learns that the call is here.
        do! replies.WriteAsync(WatchResponse())
        do! left.Task
        do! does requests replies
    }

/// Runs an action in the moment of its deadline: the library has completed the response, and has not cancelled the call yet.
let private atDeadline (does: _ -> _ -> Task) _ replies (context: ServerCallContext) =
    task {
        let http = context.GetHttpContext()
        let action = TaskCompletionSource<Task>()
        // The client must not cancel the call first.
        http.RequestAborted <- CancellationToken.None

        // The library resets the stream between its two steps.
        http.Features.Set<IHttpResetFeature>
            { new IHttpResetFeature with
                member _.Reset _ = action.SetResult(task { do! does replies context }) }

        // What the library's timer calls.
        let hidden = BindingFlags.Instance ||| BindingFlags.NonPublic
        let deadline = nonNull ((nonNull (context.GetType().GetField("DeadlineManager", hidden))).GetValue context)
        do! nonNull ((nonNull (deadline.GetType().GetMethod("DeadlineExceededAsync", hidden))).Invoke(deadline, [||])) :?> Task
        do! action.Task.Unwrap()
    }

/// The log messages of a call to the service.
let private saidOf (service: KV.KVBase) (call: GrpcChannel -> Task<unit>) =
    task {
        use loggers = new RecordingLoggers()
        let add (endpoints: IServicePort) = endpoints.Add(fun binder -> KV.BindService(binder, service))

        use server =

            let connections =
                ClientConnections(
                    ConnectionLimits(100, 1L <<< 30, 100, 4L <<< 20),
                    TimeProvider.System,
                    (loggers :> ILoggerFactory).CreateLogger<ClientConnections>()
                )

            GrpcServer.Build(
                "api.address",
                ListenAddress(IPAddress.Loopback, 0),
                null,
                Port(guarded loggers, Func<_, _> V1Errors.StatusOf),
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

let private leaves name does expected =
    testCaseAsync
        name
        (async {
            let service = OneCall(afterClientLeft does)

            let leave (channel: GrpcChannel) =
                task {
                    use call = KV.KVClient(channel).Watch()
                    let! _ = call.ResponseStream.MoveNext CancellationToken.None
                    channel.Dispose()
                    do! service.Ended
                }

            let! said = Async.AwaitTask(saidOf service leave)
            Expect.equal said.Length (List.length expected) $"%A{said}"

            for line, part in List.zip said expected do
                Expect.stringContains line part "of what"
        })

let private expires name does =
    Nodes.test name (fun () ->
        task {
            let service = OneCall(atDeadline does)

            let wait (channel: GrpcChannel) =
                task {
                    use _ = KV.KVClient(channel).Watch(deadline = DateTime.UtcNow.AddHours 1.0)
                    do! service.Ended
                }

            let! said = saidOf service wait
            Expect.isEmpty said $"%A{said}"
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
              let code, said = translated reset false
              Expect.equal code StatusCode.Internal "nobody has left"
              Expect.hasLength said 1 "told to the operator"
              Expect.stringContains said.Head "please report this" "as a mistake"

          testCase "is UNAVAILABLE if its table was closed"
          <| fun () -> Expect.equal (translated (Regatta.Core.TableClosedException "table") false) (StatusCode.Unavailable, []) "no mistake"

          leaves "has made no mistake if it writes when the client has left" (fun _ replies -> replies.WriteAsync(WatchResponse())) []
          leaves
              "has made no mistake if it reads when the client has left"
              (fun requests _ -> requests.MoveNext CancellationToken.None :> Task)
              []
          expires "has made no mistake if it writes at its deadline" (fun replies _ -> replies.WriteAsync(WatchResponse()))
          expires "has made no mistake if it sends headers at its deadline" (fun _ context -> ReplyEncoding.UseAsync("gzip", context))
          leaves
              "has made one if it does what cannot be done, though the client has left"
              (fun _ _ -> Task.FromException(InvalidOperationException "there is nothing there"))
              [ "please report this" ] ]
