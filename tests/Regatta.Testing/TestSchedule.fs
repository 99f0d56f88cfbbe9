/// Which tests of a project run, and which of them at the same time.
module Regatta.Testing.TestSchedule

open System
open System.Collections.Concurrent
open System.Threading.Tasks
open Expecto

let nameOf (test: FlatTest) = String.concat " / " test.name

/// A filter is a list of texts with | between them. A name matches if it contains one of them, and none of those that start with !.
/// With only such exclusions, every other name matches.
let matches (filter: string) (name: string) =
    let contains (text: string) = name.Contains(text, StringComparison.OrdinalIgnoreCase)
    let excluded, included = filter.Split('|', StringSplitOptions.RemoveEmptyEntries) |> Array.partition _.StartsWith('!')

    (Array.isEmpty included || Array.exists contains included)
    && not (excluded |> Array.exists (fun text -> contains (text.Substring 1)))

/// Runs up to `parallelism` tests at a time. The tests of one `testSequencedGroup` run one after the other, beside other tests.
/// Tests marked `testSequenced` run last, each alone in the process.
let run (parallelism: int) (execute: FlatTest -> Task) (tests: FlatTest list) : Task =
    let exclusive, others = tests |> List.partition (fun test -> test.sequenced = Synchronous)

    let groups, singles =
        others
        |> List.partition (fun test ->
            match test.sequenced with
            | SynchronousGroup _ -> true
            | _ -> false)

    // Groups start first: they take longest.
    let queue = ConcurrentQueue((groups |> List.groupBy _.sequenced |> List.map snd) @ List.map List.singleton singles)

    let inOrder (tests: FlatTest list) =
        task {
            for test in tests do
                do! execute test
        }

    let work () =
        task {
            let mutable isDone = false

            while not isDone do
                match queue.TryDequeue() with
                | true, next -> do! inOrder next
                | _ -> isDone <- true
        }

    task {
        let! _ = Task.WhenAll(List.init parallelism (fun _ -> work ()))
        do! inOrder exclusive
    }
