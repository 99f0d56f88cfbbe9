namespace Regatta.Server.Tests

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Regatta.Server.Kv.Watches

/// Lets a test decide when a table's scanner reads its next page. The scanner then runs on the test's thread.
type internal Turns(table: LeaderSiteTable) =
    let waiting = Queue<TaskCompletionSource>()

    member val Options =
        CatchUpOptions(
            Func<CancellationToken, ValueTask>(fun token ->
                let turn = TaskCompletionSource()
                waiting.Enqueue turn
                ValueTask(turn.Task.WaitAsync token))
        )

    /// Ends the scanner's pause, and lets it read a page. False if it has nothing to read.
    member turns.Step() =
        table.Time.Advance turns.Options.Linger

        match waiting.TryDequeue() with
        | true, turn -> turn.TrySetResult()
        | _ -> false

    /// For tests in which each watch reads alone, so that it has nothing to wait for.
    static member WithoutScans =
        CatchUpOptions(Func<CancellationToken, ValueTask>(fun _ -> ValueTask.CompletedTask), MaxSoloBytes = Int64.MaxValue)
