module Regatta.Tables.Tests.TimeLimitTests

open System
open System.Threading
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Transport
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Tables.Tests.Fixtures

/// Its timers fire when a test requests it, also after their disposal, as can happen with real timers.
type private LateTimers() =
    inherit TimeProvider()
    let rings = ResizeArray<unit -> unit>()

    member _.RingAll() =
        for ring in rings do
            ring ()

    override _.CreateTimer(callback, state, _, _) =
        rings.Add(fun () -> callback.Invoke state)

        { new ITimer with
            member _.Change(_, _) = true
            member _.Dispose() = ()
            member _.DisposeAsync() = Tasks.ValueTask() }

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
              let peer = Unchecked.defaultof<IPeer>
              let deadline = new AppendDeadline(peer, GroupOptions(), time)
              deadline.Begin(CancellationToken.None) |> ignore
              deadline.TryEnd() |> ignore
              deadline.Dispose()
              time.RingAll() ]
