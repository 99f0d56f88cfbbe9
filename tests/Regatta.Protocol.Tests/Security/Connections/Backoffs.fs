module Backoffs

open System
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Security.Connections

/// From 100 to 500 ms. Every random number is `share`.
let private backoff (share: float) =
    let random =
        { new Random() with
            member _.NextDouble() = share }

    Backoff(TimeSpan.FromMilliseconds 100., TimeSpan.FromMilliseconds 500., random)

let private delays (backoff: Backoff) count = List.init count (fun _ -> backoff.Next().TotalMilliseconds)

let tests =
    testList
        "backoff"
        [ testCase "delays grow up to the maximum, and start again after a success" (fun () ->
              let backoff = backoff 0.
              Expect.equal (delays backoff 5) [ 100.; 200.; 400.; 500.; 500. ] "without jitter"
              backoff.Reset()
              Expect.equal (delays backoff 2) [ 100.; 200. ] "after the reset")

          testCase "delays are randomly up to half shorter" (fun () ->
              Expect.equal (delays (backoff 1.) 4) [ 50.; 100.; 200.; 250. ] "the most that is taken off"
              Expect.equal (delays (backoff 0.5) 4) [ 75.; 150.; 300.; 375. ] "half of it")

          testCase "a gate admits failing work less and less often, and at once after a success" (fun () ->
              let time, gate = FakeTimeProvider(), RetryGate(backoff 0.)

              for _ in 1..2 do
                  let attempts =
                      [ for now in 0..50..1200 do
                            if gate.CanRetry time then
                                gate.RecordFailure time
                                now

                            time.Advance(TimeSpan.FromMilliseconds 50.) ]

                  Expect.equal attempts [ 0; 100; 300; 700; 1200 ] "the times of the attempts"
                  gate.RecordSuccess()) ]
