/// Tests of the outcome that the client reports for failed calls.
module ClientOutcomeTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Client
open Regatta.Protocol.Channels
open FakeSite
open ClientCalls
open RawNodes

let private fates =
    testList
        "A call"
        [ taskCase "that is not answered in time: a read timed out, a write has an unknown outcome" (fun () ->
              task {
                  use! site = start ()
                  let neverCompleted = TaskCompletionSource()
                  use client = connect shortTimeout [ site.Endpoint ]
                  // On a busy machine the connection alone may take longer than that.
                  let mutable isConnected = false

                  while not isConnected do
                      try
                          let! _ = client.Kv.RangeAsync(get "a", noCancellation)
                          isConnected <- true
                      with :? RegattaException ->
                          ()

                  site.State.Fault <- fun _ _ -> neverCompleted.Task
                  let! read = catchFailure (client.Kv.RangeAsync(get "a", noCancellation))
                  let! write = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                  neverCompleted.SetResult()
                  Expect.equal (read.Kind, write.Kind) (FailureKind.TimedOut, FailureKind.OutcomeUnknown) "kinds"
              })

          taskCase "that the node refuses changed nothing, and has the node's message" (fun () ->
              task {
                  use! site = start ()
                  use client = connect longTimeout [ site.Endpoint ]

                  for code in
                      [ StatusCode.InvalidArgument
                        StatusCode.FailedPrecondition
                        StatusCode.NotFound
                        StatusCode.ResourceExhausted
                        StatusCode.Unauthenticated ] do
                      site.State.Fault <- fun _ _ -> refuseWith code "the reason"
                      let! write = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                      Expect.equal (write.Kind, write.Status, write.Message) (FailureKind.Refused, code, "the reason") (string code)
              })

          taskCase "with a status of unknown outcome has an unknown outcome" (fun () ->
              task {
                  use! site = start ()
                  use client = connect longTimeout [ site.Endpoint ]

                  for code in [ StatusCode.Unknown; StatusCode.Internal; StatusCode.Aborted; StatusCode.DataLoss; StatusCode.Cancelled ] do
                      site.State.Fault <- fun _ _ -> refuseWith code "the reason"
                      let! write = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                      Expect.equal write.Kind FailureKind.OutcomeUnknown (string code)
              })

          taskCase "with an outcome in the trailers has that outcome, whatever the status" (fun () ->
              task {
                  use! site = start ()
                  use client = connect longTimeout [ site.Endpoint ]

                  for outcome, code, kind in
                      [ WriteOutcome.NotApplied, StatusCode.Unavailable, FailureKind.Unreachable
                        WriteOutcome.NotApplied, StatusCode.DeadlineExceeded, FailureKind.TimedOut
                        WriteOutcome.Applied, StatusCode.DeadlineExceeded, FailureKind.Applied
                        WriteOutcome.Applied, StatusCode.Unknown, FailureKind.Applied
                        WriteOutcome.Unknown, StatusCode.Unavailable, FailureKind.OutcomeUnknown ] do
                      site.State.Fault <- fun _ _ -> refuseWithOutcome outcome code "the reason"
                      let! write = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                      Expect.equal (write.Kind, write.Message) (kind, "the reason") $"{outcome} with {code}"
                      let mayHaveBeen = write.Hint.Contains "may have been applied"
                      Expect.equal mayHaveBeen (kind = FailureKind.OutcomeUnknown) $"{outcome} with {code}: {write.Hint}"
              })

          taskCase "whose connection breaks has an unknown outcome, whatever status the library reports" (fun () ->
              task {
                  // ENHANCE_YOUR_CALM and INADEQUATE_SECURITY, which come as RESOURCE_EXHAUSTED and PERMISSION_DENIED.
                  for code in [ 11uy; 12uy ] do
                      use node = new RawNode(Resets code)
                      use client = connect longTimeout [ node.Endpoint ]
                      let! write = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                      Expect.equal write.Kind FailureKind.OutcomeUnknown $"{code}: {write.Status}"
              })

          taskCase "that its caller cancels ends with a cancellation, which for a write has an unknown outcome" (fun () ->
              task {
                  use! site = start ()
                  use client = connect longTimeout [ site.Endpoint ]

                  let cancelled (call: CancellationToken -> Task) =
                      task {
                          use cancel = new CancellationTokenSource()
                          let neverCompleted = TaskCompletionSource()

                          site.State.Fault <-
                              fun _ _ ->
                                  cancel.Cancel()
                                  neverCompleted.Task

                          try
                              try
                                  do! call cancel.Token
                                  return failtest "the call succeeded"
                              with :? OperationCanceledException as e ->
                                  return e.InnerException
                          finally
                              neverCompleted.SetResult()
                      }

                  let! read = cancelled (fun token -> client.Kv.RangeAsync(get "a", token))
                  let! write = cancelled (fun token -> client.Kv.PutAsync(put "a" "1", token))
                  Expect.isFalse (read :? RegattaException) "a read"

                  match write with
                  | :? RegattaException as e -> Expect.equal e.Kind FailureKind.OutcomeUnknown "a write"
                  | other -> failtest $"a write: %A{other}"
              }) ]

let all = testList "client" [ fates ]
