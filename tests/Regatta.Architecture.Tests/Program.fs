module Program

open Regatta.Testing

[<EntryPoint>]
let main argv = TestEntry.run ArchitectureTests.all argv
