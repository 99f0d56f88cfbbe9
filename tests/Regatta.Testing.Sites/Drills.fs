/// Tests that have sites of their own. See docs/how-to/testing.md.
[<AutoOpen>]
module Regatta.Testing.Sites.Drills

open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private withFleet (body: Fleet -> Task<unit>) (directory: string) =
    AsyncDisposal.run (fun () ->
        task {
            use fleet = new Fleet(directory)
            do! body fleet
        })

/// A test on real nodes.
let drill (name: string) (body: Fleet -> Task<unit>) =
    testCaseTask name (fun () ->
        task {
            use scratch = new Scratch()
            do! withFleet body scratch.Path
        })

let private inWorker (name: string) body =
    Worker.tests.Add(name, withFleet body)
    testSequencedGroup "simulated" (testCase name (fun () -> Worker.run name))

/// A test in the simulator. The long tier also runs it on real nodes.
let simulated (name: string) body = TestList([ inWorker name body; Tier.long (drill $"{name}, on real nodes" body) ], Normal)

/// A test that real and simulated nodes must both pass, in every tier.
let contract (name: string) body = TestList([ inWorker name body; drill $"{name}, on real nodes" body ], Normal)

/// The `main` of a project with simulated tests.
let runWithWorker (root: Test) (argv: string array) = if argv = [| Worker.argument |] then Worker.serve () else TestEntry.run root argv
