/// For tests of asynchronous code that start no node.
module Regatta.Testing.TaskFixtures

open System
open System.Threading
open System.Threading.Tasks

/// Time limit for everything that should happen at once.
let testTimeout = TimeSpan.FromSeconds 60.

let await (work: Task) = work.WaitAsync testTimeout

let awaitResult (work: Task<'a>) = work.WaitAsync testTimeout

/// Waits for the end of the work, whatever the end is.
let awaitCompletion (work: Task) = work.ContinueWith((fun (_: Task) -> ()), TaskScheduler.Default).WaitAsync testTimeout

/// What the work failed with.
let failure (work: Task) =
    task {
        do! awaitCompletion work

        return
            match Option.ofObj work.Exception with
            | Some e -> e.GetBaseException()
            | None -> Expecto.Tests.failtest "it was expected to fail"
    }

/// Ends only when it is cancelled.
let never<'a> (token: CancellationToken) : Task<'a> =
    let waiting = TaskCompletionSource<'a>()
    token.Register(fun () -> waiting.TrySetCanceled token |> ignore) |> ignore
    waiting.Task

/// Its timers fire when a test requests it, also after their disposal, as can happen with real timers.
type LateTimers() =
    inherit TimeProvider()
    let callbacks = ResizeArray<unit -> unit>()

    member _.FireAll() =
        for fire in callbacks do
            fire ()

    override _.CreateTimer(callback, state, _, _) =
        callbacks.Add(fun () -> callback.Invoke state)

        { new ITimer with
            member _.Change(_, _) = true
            member _.Dispose() = ()
            member _.DisposeAsync() = ValueTask() }
