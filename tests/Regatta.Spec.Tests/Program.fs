module Program

open Expecto
open Regatta.Spec.Tests
open Regatta.Testing

[<EntryPoint>]
let main argv =
    let examples =
        [ BytesTests.tests
          RangeTests.tests
          WriteTests.tests
          TxnTests.tests
          CompareTests.tests
          ChangelogTests.tests
          PagesTests.tests ]

    TestEntry.run
        (testList
            "spec"
            [ yield! examples
              Tier.medium GenerateTests.tests
              Laws.tests
              EvidenceTableTests.tests
              TableRaftTests.tests
              CoreExplorerTests.tests
              RaftTraceTests.tests
              HistoryCheckerTests.tests ])
        argv
