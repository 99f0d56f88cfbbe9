module Regatta.Server.Tests.RangeStreamQueueTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Server.Calls
open Regatta.Server.Kv.Reads
open Regatta.Server.Options
open Regatta.Testing

let tests =
    taskCase "of listers that stall on all turns, half make way for one that waits, and half keep their turns" (fun () ->
        task {
            let time = FakeTimeProvider()
            let queue = RangeStreamQueue(ServerOptions(MaxOpenIterations = 4, ApiStallTimeout = TimeSpan.FromDays 30.), time)
            let takeTurn () = queue.WaitForTurnAsync(AuthorizerFixtures.callBy Caller.Anonymous).AsTask()
            let resumed = TaskCompletionSource()

            let stall () : Task =
                task {
                    use! _turn = takeTurn ()
                    use limit = new TimeLimit(Timeout.InfiniteTimeSpan, time, ReadOnlySpan.Empty)
                    do! queue.SendAsync(Unchecked.defaultof<_>, (fun _ token -> resumed.Task.WaitAsync token), limit)
                }

            let stalled = [ for _ in 1..4 -> stall () ]
            time.Advance(TimeSpan.FromMinutes 1.)
            let waiting = [ for _ in 1..3 -> takeTurn () ]

            while not waiting[1].IsCompleted do
                time.Advance(TimeSpan.FromSeconds 1.)
                do! Task.Yield()

            Expect.isFalse waiting[2].IsCompleted "the third in line has a turn"
            resumed.SetResult()
            let! _ = Task.WhenAny(Task.WhenAll stalled)
            let! _ = Task.WhenAll waiting
            Expect.hasLength (stalled |> List.filter _.IsCompletedSuccessfully) 2 "the slow listers that have finished"
        })
