module Regatta.Tables.Tests.ByteRateTests

open System
open System.Threading
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Tables.Snapshots
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.SnapshotFixtures

let tests =
    testList
        "a byte rate"
        [ taskCase "allows the configured bytes per second, with bursts of one second"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let rate = ByteRateLimiter(1000L, 100, time)
                  let take (bytes: int) = rate.AcquireAsync(bytes, CancellationToken.None).AsTask()
                  Expect.isTrue ((take 600).IsCompletedSuccessfully && (take 400).IsCompletedSuccessfully) "the burst"
                  let waiting = [| for _ in 1..5 -> take 100 |]

                  for served in 0..4 do
                      Expect.isTrue (waiting[served..4] |> Array.forall (fun read -> not read.IsCompleted)) $"after {served}"
                      time.Advance(TimeSpan.FromMilliseconds 99.)
                      Expect.isFalse waiting[served].IsCompleted "too early"
                      time.Advance(TimeSpan.FromMilliseconds 1.)
                      do! await waiting[served]

                  time.Advance(TimeSpan.FromHours 1.)
                  Expect.isTrue (take 1000).IsCompletedSuccessfully "never more than a second's worth is saved"
                  Expect.isFalse (take 1).IsCompleted "and no byte more"
              }

          taskCase "does not count the bytes of cancelled requests"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let rate = ByteRateLimiter(10L, 1000, time)

                  Expect.isTrue
                      (rate.AcquireAsync(1000, CancellationToken.None).IsCompletedSuccessfully)
                      "a whole chunk, though it is more than a second's worth"

                  use giveUp = new CancellationTokenSource()
                  let waiting = rate.AcquireAsync(1000, giveUp.Token).AsTask()
                  giveUp.Cancel()
                  let! _ = exceptionOf waiting
                  time.Advance(TimeSpan.FromSeconds 100.)
                  Expect.isTrue (rate.AcquireAsync(1000, CancellationToken.None).IsCompletedSuccessfully) "after 100 s"
              } ]
