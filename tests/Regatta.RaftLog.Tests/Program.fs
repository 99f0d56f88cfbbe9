/// The log, and the engine of Regatta.Raft.DotNext that wraps it.
module Program

open Expecto
open Regatta.Testing
open Regatta.RaftLog.Tests

let private tests =
    [ LogFormatTests.tests
      LogStoreTests.tests
      Tier.medium LogDamageTests.tests
      LargeEntryTests.tests
      ByteBudgetTests.tests
      GroupLogSyncTests.tests
      GroupLogConflictTests.tests
      GroupLogReadTests.tests
      GroupLogTermTests.tests
      GroupLogCompactionTests.tests
      GroupLogSnapshotTests.tests
      GroupLogOpenTests.tests
      GroupLogModelTests.tests
      GroupLogTornTests.tests
      WriteGateTests.tests
      VoteTallyTests.tests
      RaftMessageTests.tests
      LogTailTests.tests
      GroupTraceTests.tests
      AppendDeadlineTests.tests ]

[<EntryPoint>]
let main argv = TestEntry.run (testList "raft log" tests) argv
