module Program

open Expecto
open Regatta.Testing
open Regatta.Tables.Tests

let private tests =
    [ BatcherTests.tests
      BatcherCancellationTests.tests
      AdmissionTests.tests
      LingerTests.tests
      RevisionPaceTests.tests
      CommitNoticeTests.tests
      HeartbeatTests.tests
      BusyPoolTests.tests
      ApplierTests.tests
      BarrierTests.tests
      TableGroupLifecycleTests.tests
      HostedGroupTests.tests
      LowDiskTests.tests
      TableGroupFailureTests.tests
      TableGroupFlushTests.tests
      TableGroupReadTests.tests
      GroupHostTests.tests
      BackgroundJobTests.tests
      GroupHostLifecycleTests.tests
      SiteTests.tests
      ExactViewTests.tests
      ForwardedWriteTests.tests
      RecoveryTests.tests
      GroupRestartTests.tests
      CommitGuardTests.tests
      UnresponsiveMemberTests.tests
      StepDownTests.tests
      ElectionTests.tests
      SiteDisksTests.tests
      CatchUpTests.tests
      SnapshotMessageTests.tests
      SnapshotEndTests.tests
      SnapshotSourceTests.tests
      ByteRateTests.tests ]

// From the files that `dotnet test` does not compile.
#if QUICK_TIER_ONLY
let private slowTests: Test list = []
#else
let private slowTests =
    [ LogRetentionTests.tests
      TableGroupCrashTests.tests
      GroupHostCrashTests.tests
      QuarantineTests.tests
      MembershipTests.tests
      TlcTraceTests.tests
      WipedVoterTests.tests
      TermTests.tests
      RandomSiteTests.tests
      SnapshotFetchTests.tests
      SnapshotInstallTests.tests
      RestoredCopyTests.tests
      RollbackTests.tests
      InstallTests.tests
      InstallCrashTests.tests
      LargeWriteTests.tests ]
#endif

[<EntryPoint>]
let main argv = TestEntry.run (testList "tables" (tests @ List.map Tier.medium slowTests)) argv
