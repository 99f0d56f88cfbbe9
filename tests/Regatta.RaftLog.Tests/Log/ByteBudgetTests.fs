module Regatta.RaftLog.Tests.ByteBudgetTests

open System.Threading
open Expecto
open Regatta.Security.Connections
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

let private budget =
    testList
        "the byte budget"
        [ taskCase "is granted in the order of requests, and never exceeds its limit"
          <| fun () ->
              task {
                  let budget = ByteBudget 100L
                  do! budget.ReserveAsync(60L, CancellationToken.None)
                  let large = budget.ReserveAsync(50L, CancellationToken.None).AsTask()
                  let small = budget.ReserveAsync(10L, CancellationToken.None).AsTask()
                  Expect.isFalse large.IsCompleted "does not fit"
                  Expect.isFalse small.IsCompleted "would fit, but came later"
                  budget.Release 60L
                  do! await large
                  do! await small
                  Expect.equal budget.ReservedBytes 60L "both are taken"
              }

          taskCase "grants a request above the limit if nothing else is taken"
          <| fun () ->
              task {
                  let budget = ByteBudget 100L
                  do! budget.ReserveAsync(1000L, CancellationToken.None)
                  let next = budget.ReserveAsync(1L, CancellationToken.None).AsTask()
                  Expect.isFalse next.IsCompleted "waits for the large one"
                  budget.Release 1000L
                  do! await next
              }

          taskCase "drops cancelled requests, and serves the next"
          <| fun () ->
              task {
                  let budget = ByteBudget 100L
                  do! budget.ReserveAsync(80L, CancellationToken.None)
                  use source = new CancellationTokenSource()
                  let cancelled = budget.ReserveAsync(90L, source.Token).AsTask()
                  let next = budget.ReserveAsync(20L, CancellationToken.None).AsTask()
                  source.Cancel()
                  do! await next
                  do! awaitCompletion cancelled
                  Expect.isTrue cancelled.IsCanceled "cancelled"
                  Expect.equal budget.ReservedBytes 100L "only what was granted is taken"
              } ]

let tests = testList "RaftLogStore" [ budget ]
