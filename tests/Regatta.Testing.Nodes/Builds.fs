/// Tests that let the SDK build projects of the repository.
module Regatta.Testing.Nodes.Builds

open System.Threading
open Expecto
open Regatta.Testing

let rec private mapCode change (test: Test) =
    match test with
    | TestCase(code, state) -> TestCase(change code, state)
    | TestList(tests, state) -> TestList(List.map (mapCode change) tests, state)
    | TestLabel(label, inner, state) -> TestLabel(label, mapCode change inner, state)
    | Test.Sequenced(how, inner) -> Test.Sequenced(how, mapCode change inner)

/// Builds write to the same bin and obj directories, so only one such test runs at a time, whatever its project. They take many seconds:
/// `dotnet test` leaves them out.
let exclusive (test: Test) =
    let locked (code: TestCode) () =
        use builds = new Mutex(false, "regatta-test-builds")

        try
            builds.WaitOne() |> ignore
        with :? AbandonedMutexException ->
            () // Its holder was killed. This thread has it now.

        try
            match code with
            | Sync body -> body ()
            | Async body -> Async.RunSynchronously body
            | _ -> invalidArg (nameof test) "only testCase and taskCase are supported"
        finally
            builds.ReleaseMutex()

    mapCode (locked >> Sync) test |> testSequencedGroup "builds" |> Tier.medium
