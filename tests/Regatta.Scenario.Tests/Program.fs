/// Whole sites, operated with commands: simulated, or on real nodes.
module Program

open Expecto
open Regatta.Testing
open Regatta.Scenario.Tests

let private tests =
    [ RevisionTests.tests
      RetirementTests.tests
      DiscardedTableTests.tests
      SessionTests.tests
      OtherHistoryTests.tests
      CacheTests.tests
      OtherDeploymentTests.tests
      CallCostTests.tests
      ArrivalTests.tests
      LargeValueTests.tests
      ForcedPromotionTests.tests
      ConsentTests.tests
      FallbackTests.tests
      BackupTests.tests
      ClockTests.tests
      KeyCommandTests.tests
      StoredDataTests.tests
      UpgradeTests.tests
      AccessTests.tests
      SiteRightsTests.tests
      EdgeTrustTests.tests
      RegistrationTests.tests
      AuditTests.tests
      StartTests.tests
      StatusTests.tests
      WatermarkTests.tests
      TransferTests.tests
      CompressionTests.tests
      TableRepairTests.tests
      SmallNodeTests.tests
      StreamTests.tests
      ProgressTests.tests
      LeaderBalanceTests.tests
      SitePinTests.tests
      LockRightsTests.tests
      LeaseRightsTests.tests
      LockQueueTests.tests
      TtlTests.tests
      RenewalTests.tests
      PlacementTests.tests
      PurgeTests.tests
      SiteInitTests.tests
      JoinTests.all
      JoinAttackTests.all
      ExpiringTokenTests.tests
      DisclosureTests.tests
      RestoredSiteTests.tests
      AuthorityTests.tests
      CloneTests.tests
      BalancerTests.tests
      ReportTests.tests
      BundleTests.tests
      StandbyTests.tests
      LogTests.tests
      QuotaTests.tests
      ManyTablesTests.tests
      WatchFailoverTests.tests
      FullDiskTests.tests
      testList
          "releases"
          [ Releases.StepTests.tests
            Releases.ReaderTests.tests
            Releases.EvidenceTests.tests
            Releases.CheckTests.tests
            Releases.PlanRuleTests.tests
            Releases.GuardTests.tests
            Releases.UntrustedPlanTests.tests
            Releases.RightsTests.tests
            Releases.ProgressTests.tests
            Releases.CommandTests.tests
            Releases.WebhookTests.tests ] ]

// From the files that `dotnet test` does not compile.
#if QUICK_TIER_ONLY
let private slowTests: Test list = []
#else
// Keys, watches, leases and promotions.
let private coreTests =
    [ KeyCommandTests.tests
      LogTests.tests
      SessionTests.tests
      OtherHistoryTests.tests
      CacheTests.tests
      HistoryBreakTests.tests
      TtlTests.tests
      RenewalTests.tests
      LockQueueTests.tests
      PromotionTests.tests
      ForcedPromotionTests.tests
      LostLeaderSiteTests.tests
      WitnessTests.tests ]

/// The last two tests make backups, although their names do not say so.
let private needsNoFeature (name: string) =
    [ "release"
      "staged"
      "backup"
      "restore"
      "import"
      "falls back"
      "neither forgotten nor limited"
      "prints a plan, and loses" ]
    |> List.forall (name.Contains >> not)

let private slowTests =
    [ Sites.Drills.withoutFeatures needsNoFeature (testList "without features" coreTests)
      FencingTests.tests
      OmittedHistoryTests.tests
      PromotionTests.tests
      InterruptionTests.tests
      HistoryBreakTests.tests
      PlanTests.tests
      DryRunTests.tests
      SlowOutputTests.tests
      StatusCommandTests.tests
      EtcdReplyTests.tests
      LostLeaderSiteTests.tests
      PastReadTests.tests
      BackupDamageTests.tests
      NodeRemovalTests.tests
      LastDiskTests.tests
      OldDiskTests.tests
      OldDiskAdviceTests.tests
      NewerDataTests.tests
      WitnessTests.tests
      Tier.long GoRegattaTests.tests
      ReplaceTests.tests
      ReplaceKillTests.tests
      FreezeTests.tests
      ReservedLockTests.tests
      LostReplyTests.tests
      HttpCompressionTests.tests
      StreamFaultTests.tests
      RelayTests.tests
      RelayedCallTests.tests
      ForwardedTableTests.tests
      DamagedFileTests.tests
      StolenSiteTests.tests
      HostileSiteTests.tests
      StrangerTests.tests
      RevokedKeyTests.tests
      WrongClockTests.tests
      OverloadTests.tests
      Fuzzing.FuzzTests.tests
      GroupContractTests.tests
      ChannelContractTests.tests
      testList
          "releases"
          [ Releases.RecoveryTests.tests
            Releases.RestoreTests.tests
            Releases.LaggingReaderTests.tests
            Releases.OutageTests.tests
            Releases.ForwardingTests.tests
            Releases.PreflightTests.tests
            Releases.ConcurrentJobTests.tests
            Releases.ProofTests.tests
            Releases.SyncTests.tests
            Releases.RollbackTests.tests
            Releases.TeamTests.tests
            Releases.OutputTests.tests ] ]
#endif

[<EntryPoint>]
let main argv = Sites.Drills.runWithWorker (testList "scenario" (tests @ List.map Tier.medium slowTests)) argv
