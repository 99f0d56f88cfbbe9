module Regatta.Server.Tests.WorkLoopTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Server

let tests =
    taskCase "a loop shows in health once it has failed for 30 seconds, and until a pass succeeds" (fun () ->
        task {
            use stopping = new CancellationTokenSource()
            let listed, again = ResizeArray<string>(), WakeAllSignal()

            // Each pass takes 15 seconds.
            let time =
                { new TimeProvider() with
                    member _.GetTimestamp() = 15L * int64 listed.Count * TimeProvider.System.TimestampFrequency }

            let loops = FailingLoops time

            let pass (_: CancellationToken) =
                listed.Add(String.Concat(loops.List()))
                again.Raise()
                if listed.Count = 5 then stopping.Cancel()
                if listed.Count <= 3 then failwith "broken" else Task.FromResult Timeout.InfiniteTimeSpan

            do!
                loops.RunAsync(
                    "Purger",
                    fun () -> WorkLoop.RunAsync(Func<_, _> pass, [| again |], time, NullLogger.Instance, stopping.Token)
                )

            Expect.sequenceEqual listed [ ""; ""; ""; "(Purger, broken)"; "" ] "the list before each pass"
        })
