module Program

open Expecto
open Regatta.Testing
open Regatta.Raft.Tests

let private all =
    testList
        "consensus"
        [ LogIndexTests.tests
          CommitTests.tests
          VoteTests.tests
          PersistedTests.tests
          InputTests.tests
          ScenarioTests.tests
          SimulationTests.tests
          LoopTests.tests ]

[<EntryPoint>]
let main argv = TestEntry.run all argv
