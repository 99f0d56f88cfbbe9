/// F#'s `use` of an IAsyncDisposable in a task drops exceptions of DisposeAsync, if the code is optimized. This reports them, so that errors
/// found during disposal fail the test.
module Regatta.Testing.AsyncDisposal

open System.Collections.Concurrent
open System.Runtime.ExceptionServices
open System.Threading
open System.Threading.Tasks

let private failures = AsyncLocal<ConcurrentQueue<exn> | null>()

/// To be called in DisposeAsync, of what belongs to a test that `run` runs.
let check (action: unit -> unit) =
    try
        action ()
    with e ->
        match failures.Value with
        | null -> ExceptionDispatchInfo.Throw e
        | errors -> errors.Enqueue e

/// The same of what takes its time.
let checkAsync (action: unit -> Task<unit>) =
    task {
        try
            do! action ()
        with e ->
            check (fun () -> ExceptionDispatchInfo.Throw e)
    }

/// The body of a test. Its own failure comes first.
let run (body: unit -> Task<unit>) =
    task {
        let errors = ConcurrentQueue<exn>()
        failures.Value <- errors
        do! body ()

        match errors.TryDequeue() with
        | true, failure -> ExceptionDispatchInfo.Throw failure
        | _ -> ()
    }
