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
              testSequenced MetricsTests.tests
              LifecycleTests.tests
              OverloadTests.tests
              ReadSchedulerTests.tests
              ConnectionTests.tests
              HostileInputTests.tests
              HealthTests.tests
              EncodingTests.tests
              ReflectionTests.tests
              CallGuardTests.tests
              AccessTests.tests
              OneServerTests.tests
              WebTokenTests.tests
              TlsTests.tests
              SiteTests.tests
              NodeChangeTests.tests
              TableHashTests.tests
              ReplicationTests.tests
              ReplicationHistoryTests.tests
              FollowerTests.tests
              Tier.medium PromotionTests.tests
              Tier.medium FollowerStateTests.tests
              Tier.medium WriteOutcomeTests.tests
              SessionTests.tests
              WatchTests.tests
              WatchEndTests.tests
              FreshnessTests.tests
              StalenessTests.tests
              JsonApiTests.tests
              HotKeysTests.tests
              Tier.medium (testSequenced FencingTests.tests)
              GoLeaderTests.tests
              Tier.medium GoFencingTests.tests ]

    let code = TestEntry.run all argv
    SharedNodes.stop().GetAwaiter().GetResult()
    code
