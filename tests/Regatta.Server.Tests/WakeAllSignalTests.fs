module Regatta.Server.Tests.WakeAllSignalTests

open System.Threading
open Expecto
open Regatta.Server

let tests =
    testCaseTask "a wait for a signal ends when it is cancelled or the signal is raised, also if that happened before" (fun () ->
        task {
            use leaving = new CancellationTokenSource()
            let signal = WakeAllSignal()
            let next = signal.Next
            let cancelled, woken = signal.WaitOrCancelAsync(next, leaving.Token), signal.WaitOrCancelAsync(next, CancellationToken.None)
            do! leaving.CancelAsync()
            do! cancelled
            Expect.isFalse woken.IsCompleted "the other wait has ended"
            signal.Raise()
            do! woken
            Expect.isTrue (signal.WaitOrCancelAsync(next, CancellationToken.None)).IsCompleted "a late wait has ended"
            Expect.isFalse (signal.WaitOrCancelAsync(signal.Next, CancellationToken.None)).IsCompleted "a new wait has ended"
        })
