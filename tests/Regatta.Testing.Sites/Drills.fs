/// Tests that have sites of their own. See docs/contributing/testing.md.
[<AutoOpen>]
module Regatta.Testing.Sites.Drills

open System.Threading.Tasks
open Expecto
open Regatta.Testing

let private using (create: unit -> Fleet) (body: Fleet -> Task<unit>) =
    AsyncDisposal.run (fun () ->
        task {
            use fleet = create ()
            do! body fleet
        })

let withFleet hosting body = using (fun () -> Fleet.Real hosting) body

/// A test on real nodes in this process.
let onRealNodes (name: string) body = taskCase name (fun () -> withFleet InProcess body)

/// A test on real nodes that each have a process.
let onProcesses (name: string) body = taskCase name (fun () -> withFleet OwnProcesses body)

/// A test with a fault that only the simulator can inject.
let onlySimulated (name: string) body =
    Worker.tests.Add(name, (fun directory -> using (fun () -> new Fleet(InProcess, directory, ignore)) body))
    testSequencedGroup "simulated" (testCase name (fun () -> Worker.run name))

/// A test in the simulator. The long tier also runs it on real nodes.
let simulated (name: string) body = TestList([ onlySimulated name body; Tier.long (onRealNodes $"{name}, on real nodes" body) ], Normal)

/// A test that real and simulated nodes must both pass, in every tier.
let contract (name: string) body = TestList([ onlySimulated name body; onRealNodes $"{name}, on real nodes" body ], Normal)

/// The simulated tests of a list again, on nodes that have only the server's core. `isIncluded` gets each name.
let rec withoutFeatures (isIncluded: string -> bool) (test: Test) =
    match test with
    | TestLabel(name, TestCase _, _) when Worker.tests.ContainsKey name && isIncluded name ->
        testCase name (fun () -> Worker.run (Worker.withoutFeatures + name))
    | TestLabel(name, inner, state) -> TestLabel(name, withoutFeatures isIncluded inner, state)
    | TestList(tests, state) -> TestList(List.map (withoutFeatures isIncluded) tests, state)
    | Test.Sequenced(how, inner) -> Test.Sequenced(how, withoutFeatures isIncluded inner)
    | TestCase _ -> TestList([], Normal)

/// The `main` of a project with simulated tests.
let runWithWorker (root: Test) (argv: string array) = if argv = [| Worker.argument |] then Worker.serve () else TestEntry.run root argv
