module Regatta.Core.Tests.AsyncDisposalTests

open System
open System.Threading.Tasks
open Expecto
open Regatta.Testing

let private disposable (onDispose: unit -> unit) =
    { new IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    do! Task.Yield()
                    onDispose ()
                }
                :> Task
            ) }

let private body (onDispose: unit -> unit) () : Task<unit> =
    task {
        use _ = disposable onDispose
        ()
    }

let private failOnDispose () = failwith "found at the end"

let tests =
    testList
        "An error during asynchronous disposal"
        [ testCaseAsync
              "fails the test"
              (async {
                  let! outcome = AsyncDisposal.run (body (fun () -> AsyncDisposal.check failOnDispose)) |> Async.AwaitTask |> Async.Catch

                  match outcome with
                  | Choice2Of2 e -> Expect.stringContains (e.ToString()) "found at the end" "the failure"
                  | Choice1Of2() -> failtest "it was dropped"
              })

          testCaseAsync
              "is reported after the test's own failure"
              (async {
                  let failing () : Task<unit> =
                      task {
                          use _ = disposable (fun () -> AsyncDisposal.check failOnDispose)
                          failwith "its own"
                      }

                  let! outcome = AsyncDisposal.run failing |> Async.AwaitTask |> Async.Catch

                  match outcome with
                  | Choice2Of2 e -> Expect.stringContains (e.ToString()) "its own" "the failure"
                  | Choice1Of2() -> failtest "it was dropped"
              }) ]
