module Program

open Expecto
open Regatta.Node.Tests
open Regatta.Testing

[<EntryPoint>]
let main argv =
    let all =
        testList
            "Regatta.Node"
            [ OptionTests.tests
              TableNameTests.tests
              ReferenceDocsTests.tests
              testSequencedGroup "shared nodes" CallCatalogueTests.tests
              CatalogueTests.tests
              KvTests.tests
              TablesTests.tests
              FailedBreakTests.tests
              testSequenced MetricsTests.tests
              Tier.medium LifecycleTests.tests
              Tier.medium OverloadTests.tests
              ReadSchedulerTests.tests
              Tier.medium ConnectionTests.tests
              HostileInputTests.tests
              MessageMemoryTests.tests
              LoadMemoryTests.tests
              ReplyMemoryTests.tests
              HealthTests.tests
              EncodingTests.tests
              ShortPathTests.tests
              QuietNodeTests.tests
              ReflectionTests.tests
              CallGuardTests.tests
              AccessTests.tests
              OneServerTests.tests
              IdTokenTests.tests
              TlsTests.tests
              Tier.medium SiteTests.tests
              Tier.medium NodeChangeTests.tests
              Tier.medium TableHashTests.tests
              Tier.medium ReplicationTests.tests
              Tier.medium ReplicationHistoryTests.tests
              RevisionSitesTests.tests
              MetricSamplesTests.tests
              FollowerTests.tests
              Tier.medium FollowerStateTests.tests
              Tier.medium WriteOutcomeTests.tests
              Tier.medium SessionTests.tests
              WatchTests.tests
              Tier.medium WatchEndTests.tests
              FreshnessTests.tests
              Tier.medium StalenessTests.tests
              JsonApiTests.tests
              HotKeysTests.tests
              GoWireTests.tests
              Tier.medium GoLeaderTests.tests
              Tier.medium GoMoveTests.tests
              Tier.medium GoFencingTests.tests ]

    let code = TestEntry.run all argv
    SharedNodes.stop().GetAwaiter().GetResult()
    code
