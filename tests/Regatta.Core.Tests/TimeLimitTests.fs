module Regatta.Core.Tests.TimeLimitTests

open System
open System.Threading
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Testing.TaskFixtures

let tests =
    testList
        "TimeLimit"
        [ testCase "its token is cancelled after the time, not before"
          <| fun () ->
              let time = FakeTimeProvider()
              use limit = new TimeLimit(TimeSpan.FromSeconds 2., time, ReadOnlySpan())
              time.Advance(TimeSpan.FromSeconds 1.9)
              Expect.isFalse limit.Token.IsCancellationRequested "not yet"
              time.Advance(TimeSpan.FromSeconds 0.1)
              Expect.isTrue limit.Token.IsCancellationRequested "now"

          testCase "its token is cancelled when any linked one is"
          <| fun () ->
              for cancelled in 0..1 do
                  use first = new CancellationTokenSource()
                  use second = new CancellationTokenSource()
                  use limit = new TimeLimit(TimeSpan.FromSeconds(2.), FakeTimeProvider(), ReadOnlySpan [| first.Token; second.Token |])
                  (if cancelled = 0 then first else second).Cancel()
                  Expect.isTrue limit.Token.IsCancellationRequested $"other {cancelled}"

          testCase "a timer that fires just after its disposal has no effect"
          <| fun () ->
              let time = LateTimers()
              let limit = new TimeLimit(TimeSpan.FromSeconds 2., time, ReadOnlySpan())
              limit.Dispose()
              time.FireAll() ]
