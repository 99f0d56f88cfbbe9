/// The server's parts without a node, so mutation testing can repeat these tests hundreds of times.
module Program

open Expecto
open Regatta.Testing
open Regatta.Server.Tests

let private tests =
    [ AccessTests.tests
      AccessCostTests.tests
      AccessChangeTests.tests
      testList "authorizer" [ AuthorizerTests.tests; AuthorizerAuditTests.tests ]
      SiteStateTests.tests
      RecoveryStateTests.tests
      TableCopyRankingTests.tests
      PeerStartupFactsTests.tests
      SitePlacementTests.tests
      RestoredAccessTests.tests
      WitnessRightsTests.tests
      WitnessAdminTests.tests
      EpochGossipTests.tests
      StartupCheckTests.tests
      ServeGateTests.tests
      RequireLeaderTests.tests
      BackupLocationTests.tests
      ObjectStoreTests.tests
      CatchUpFailureTests.tests
      UpstreamProbeTests.tests
      WorkLoopTests.tests
      VerdictTests.tests
      IntervalTreeTests.tests
      WatchTests.tests
      RangeStreamQueueTests.tests
      TableNameTests.tests
      CatalogueTests.tests
      IdTokenTests.tests
      MetricSamplesTests.tests
      FreshnessTests.tests
      HotKeysTests.tests
      CatalogueCostTests.tests
      DiagnosisTests.tests
      ReportDeltaTests.tests
      ReportLimitTests.tests
      LeaseTimerTests.tests
      QuotaRuleTests.tests
      RecoveryStepTests.tests
      ReleaseTimelineTests.tests ]

[<EntryPoint>]
let main argv = TestEntry.run (testList "server" tests) argv
