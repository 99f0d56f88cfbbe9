module Program

open Expecto
open Regatta.Testing
open Regatta.Storage.Tests

let private all =
    testList
        "storage"
        [ TableStoreTests.tests
          DeletionTests.tests
          MemoryTests.tests
          FileCountTests.tests
          GoldenTests.tests
          ChangelogTests.tests
          PastTests.tests
          KeyHistoryTests.tests
          EtcdModelTests.tests
          ConcurrencyTests.tests
          CorruptionTests.tests
          FailureTests.tests
          testSequenced NodeDirectoryTests.tests
          TableStatesTests.tests
          ModelTests.tests ]

[<EntryPoint>]
let main argv = TestEntry.run all argv
