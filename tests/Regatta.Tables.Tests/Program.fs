module Regatta.Tables.Tests.Program

open Expecto
open Regatta.Testing
open Regatta.Tables.Tests

[<EntryPoint>]
let main argv =
    TestEntry.run
        (testList
            "Raft"
            [ LogFormatTests.tests
              LogStoreTests.tests
              Tier.medium LogDamageTests.tests
              ByteBudgetTests.tests
              GroupLogSyncTests.tests
              GroupLogConflictTests.tests
              GroupLogReadTests.tests
              GroupLogTermTests.tests
              GroupLogCompactionTests.tests
              GroupLogSnapshotTests.tests
              GroupLogOpenTests.tests
              GroupLogModelTests.tests
              BatcherTests.tests
              BatcherCancellationTests.tests
              LingerTests.tests
              RevisionPaceTests.tests
              CommitNoticeTests.tests
              HeartbeatTests.tests
              BarrierTests.tests
              TableGroupLifecycleTests.tests
              HostedGroupTests.tests
              LowDiskTests.tests
              Tier.medium LogRetentionTests.tests
              TableGroupFailureTests.tests
              TableGroupFlushTests.tests
              TableGroupReadTests.tests
              Tier.medium TableGroupCrashTests.tests
              GroupHostTests.tests
              BackgroundJobTests.tests
              GroupHostLifecycleTests.tests
              Tier.medium GroupHostCrashTests.tests
              Tier.medium QuarantineTests.tests
              SiteTests.tests
              Tier.medium MembershipTests.tests
              ExactViewTests.tests
              GroupLogTornTests.tests
              ForwardedWriteTests.tests
              AsyncDisposalTests.tests
              WriteGateTests.tests
              VoteTallyTests.tests
              RaftMessageTests.tests
              LogTailTests.tests
              GroupTraceTests.tests
              TlcTraceTests.tests
              RecoveryTests.tests
              Tier.medium WipedVoterTests.tests
              GroupRestartTests.tests
              CommitGuardTests.tests
              UnresponsiveMemberTests.tests
              StepDownTests.tests
              Tier.medium TermTests.tests
              TimeLimitTests.tests
              AppendDeadlineTests.tests
              ElectionTests.tests
              SiteDisksTests.tests
              CatchUpTests.tests
              Tier.medium RandomSiteTests.tests
              PeerNetworkTests.tests
              PeerSendingTests.tests
              SnapshotMessageTests.tests
              Tier.medium SnapshotFetchTests.tests
              PeerListeningTests.tests
              PeerHandshakeTests.tests
              PeerTlsTests.tests
              PeerDamageTests.tests
              PeerClockTests.tests
              SnapshotEndTests.tests
              SnapshotSourceTests.tests
              ByteRateTests.tests
              Tier.medium SnapshotInstallTests.tests
              Tier.medium RestoredCopyTests.tests
              Tier.medium InstallTests.tests
              Tier.medium InstallCrashTests.tests
              LargeWriteTests.tests ])
        argv
