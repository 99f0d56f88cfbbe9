module Program

open Expecto
open Regatta.Testing

[<EntryPoint>]
let main argv = TestEntry.run (testList "repository" [ ArchitectureTests.all; DocumentNameTests.all ]) argv
