module Program

open Expecto
open Regatta.Testing
open Regatta.Storage.Tests

let private all =
    testList
        "storage"
        [ TableStoreTests.tests
          DeletionTests.tests
          Tier.medium SpaceTests.tests
          HistoryCostTests.tests
          MemoryTests.tests
          FileCountTests.tests
          BlockCacheTests.tests
          PointReadCacheTests.tests
          RocksErrorTests.tests
          IdentityTests.tests
          GoldenTests.tests
          ChangelogTests.tests
          PastTests.tests
          CountTests.tests
          StagingTests.tests
          KeyHistoryTests.tests
          PurgeTests.tests
          LargeValueTests.tests
          Tier.medium EtcdModelTests.tests
          ConcurrencyTests.tests
          Tier.medium CorruptionTests.tests
          Tier.medium FailureTests.tests
          testSequenced NodeDirectoryTests.tests
          testSequenced MirrorTests.tests
          LoaderTests.tests
          TableStatesTests.tests
          ModelTests.tests ]

[<EntryPoint>]
let main argv = TestEntry.run all argv
