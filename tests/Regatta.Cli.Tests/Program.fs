module Program

open Expecto
open Regatta.Testing
open Regatta.Cli.Tests

let private tests =
    [ PlanFileTests.tests
      TextTests.all
      RecordTests.tests
      FormatTests.tests
      TypedInputTests.tests
      BaselineTests.all
      TxnTextTests.all
      SettingsTests.all
      KvEditingTests.all
      UsageTests.all
      GrammarTests.all
      KvReadTests.all
      KvWriteTests.all
      TableAndClusterTests.all
      ExitCodeTests.all
      StatusTests.all
      ProgressTests.tests
      SiteNodeTests.all
      DevRunTests.tests
      DevFaultTests.tests
      MistakeTests.all
      WriteOutcomeTests.all
      WatchTests.all
      SecurityCommandTests.all
      ApplyTests.all
      DiffAndExportTests.all
      LargeTableTests.tests
      SyncTests.all
      FileTreeTests.all
      FileSyntaxTests.all
      BackupTests.all
      HistoryTests.all
      LeaseTests.all
      HttpCacheTests.all ]

// From the files that `dotnet test` does not compile.
#if QUICK_TIER_ONLY
let private slowTests: Test list = []
#else
let private slowTests =
    [ EveryCommandTests.all
      BulkTests.all
      DevTests.all
      NodeTests.all
      ImportTests.tests
      WatchFeedTests.tests
      PrefixRevertTests.tests
      AdminFileTests.tests
      RealFileTests.all
      BackupSetTests.all
      TopTests.all
      ProxyTests.all
      LoginTests.tests
      ConsoleTests.all
      TelemetryTests.all ]
#endif

[<EntryPoint>]
let main argv = TestEntry.run (testList "cli" (tests @ List.map Tier.medium slowTests)) argv
