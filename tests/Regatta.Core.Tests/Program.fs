module Program

open Expecto
open Regatta.Core.Tests
open Regatta.Testing

// Fast tests come first: a mutant's run ends at its first failure.
[<EntryPoint>]
let main argv =
    TestEntry.run
        (testList
            "core"
            [ CommandTests.tests
              ValidationTests.tests
              BreakTests.tests
              EtcdTests.tests
              HistoryTests.tests
              QueryTests.tests
              MachineTests.tests
              StagingTests.tests
              EntryTests.tests
              ChangeTests.tests
              ResultTests.tests
              HashTests.tests
              ViewComparisonTests.tests
              TableTimelineTests.tests
              EpochTests.tests
              TimeLimitTests.tests
              AsyncDisposalTests.tests
              OverlayTests.tests
              ReplicatedTests.tests
              EtcdTests.model
              TxnWorkTests.tests
              ModelTests.tests
              RecentTests.tests
              Tier.medium StateGraphTests.tests ])
        argv
