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
              CallCatalogueTests.tests
              CatalogueTests.tests
              KvTests.tests
              TablesTests.tests
              MetricsTests.tests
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
              PromotionTests.tests
              FollowerStateTests.tests
              WriteOutcomeTests.tests
              SessionTests.tests
              WatchTests.tests
              WatchEndTests.tests
              FreshnessTests.tests
              StalenessTests.tests
              JsonApiTests.tests
              HotKeysTests.tests
              FencingTests.tests
              GoLeaderTests.tests
              GoFencingTests.tests ]

    let code = TestEntry.run all argv
    SharedNodes.stop().GetAwaiter().GetResult()
    code
