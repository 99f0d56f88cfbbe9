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
              LogDamageTests.tests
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
              CommitNoticeTests.tests
              HeartbeatTests.tests
              BarrierTests.tests
              TableGroupLifecycleTests.tests
              HostedGroupTests.tests
              LowDiskTests.tests
              TableGroupFailureTests.tests
              TableGroupFlushTests.tests
              TableGroupReadTests.tests
              TableGroupCrashTests.tests
              GroupHostTests.tests
              BackgroundJobTests.tests
              GroupHostLifecycleTests.tests
              GroupHostCrashTests.tests
              QuarantineTests.tests
              SiteTests.tests
              MembershipTests.tests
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
              WipedVoterTests.tests
              GroupRestartTests.tests
              CommitGuardTests.tests
              UnresponsiveMemberTests.tests
              StepDownTests.tests
              TermTests.tests
              TimeLimitTests.tests
              AppendDeadlineTests.tests
              ElectionTests.tests
              SiteDisksTests.tests
              CatchUpTests.tests
              RandomSiteTests.tests
              PeerNetworkTests.tests
              PeerSendingTests.tests
              SnapshotMessageTests.tests
              SnapshotFetchTests.tests
              PeerListeningTests.tests
              PeerHandshakeTests.tests
              PeerTlsTests.tests
              PeerDamageTests.tests
              PeerClockTests.tests
              SnapshotEndTests.tests
              SnapshotSourceTests.tests
              ByteRateTests.tests
              SnapshotInstallTests.tests
              RestoredCopyTests.tests
              InstallTests.tests
              InstallCrashTests.tests
              LargeWriteTests.tests ])
        argv
