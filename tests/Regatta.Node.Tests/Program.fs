/// Nodes in this process, called at their ports. A test may reach into a node, or fake its peers.
module Program

open Expecto
open Regatta.Testing
open Regatta.Node.Tests

let private tests =
    [ OptionTests.tests
      ReferenceDocsTests.tests
      testSequencedGroup "shared nodes" CallCatalogueTests.tests
      KvTests.tests
      StockClientTests.tests
      TablesTests.tests
      FailedBreakTests.tests
      testSequenced MetricsTests.tests
      ReadSchedulerTests.tests
      HostileInputTests.tests
      MessageMemoryTests.tests
      LoadMemoryTests.tests
      ReplyMemoryTests.tests
      ConnectionLimitTests.tests
      SlowRequestTests.tests
      HealthTests.tests
      EncodingTests.tests
      ShortPathTests.tests
      BufferBlockTests.tests
      QuietNodeTests.tests
      ReflectionTests.tests
      CallGuardTests.tests
      AccessTests.tests
      OneServerTests.tests
      TlsTests.tests
      RevisionSitesTests.tests
      FollowerTests.tests
      WatchTests.tests
      JsonApiTests.tests
      GossipChannelTests.tests
      GoWireTests.tests ]

// From the files that `dotnet test` does not compile.
#if QUICK_TIER_ONLY
let private slowTests: Test list = []
#else
let private slowTests =
    [ LifecycleTests.tests
      OverloadTests.tests
      ConnectionTests.tests
      SiteTests.tests
      NodeChangeTests.tests
      TableHashTests.tests
      ReplicationTests.tests
      ReplicationHistoryTests.tests
      FollowerStateTests.tests
      WriteOutcomeTests.tests
      SessionTests.tests
      WatchEndTests.tests
      StalenessTests.tests
      GoLeaderTests.tests
      GoMoveTests.tests
      GoFencingTests.tests ]
#endif

[<EntryPoint>]
let main argv =
    let code = TestEntry.run (testList "node" (tests @ List.map Tier.medium slowTests)) argv
    SharedNodes.stop().GetAwaiter().GetResult()
    code
