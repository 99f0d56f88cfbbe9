module Program

open Expecto
open Regatta.Testing

[<EntryPoint>]
let main argv =
    TestEntry.run
        (testList
            "cli"
            [ TextTests.all
              RecordTests.tests
              BaselineTests.all
              TxnTextTests.all
              SettingsTests.all
              Tier.medium ClientFailoverTests.all
              ClientStreamTests.all
              ClientOutcomeTests.all
              testSequenced ClientTelemetryTests.all
              ClientSessionTests.all
              PutPipelineTests.all
              KvEditingTests.all
              UsageTests.all
              GrammarTests.all
              KvReadTests.all
              KvWriteTests.all
              TableAndClusterTests.all
              ExitCodeTests.all
              Tier.medium BulkTests.all
              StatusTests.all
              ProgressTests.tests
              SiteNodeTests.all
              Tier.medium DevTests.all
              DevRunTests.tests
              DevFaultTests.tests
              MistakeTests.all
              Tier.medium NodeTests.all
              WriteOutcomeTests.all
              WatchTests.all
              SecurityCommandTests.all
              ApplyTests.all
              DiffAndExportTests.all
              LargeTableTests.tests
              Tier.medium ImportTests.tests
              SyncTests.all
              FileTreeTests.all
              FileSyntaxTests.all
              RealFileTests.all
              BackupTests.all
              Tier.medium BackupSetTests.all
              HistoryTests.all
              LeaseTests.all
              Tier.medium TopTests.all
              EveryCommandTests.all
              HttpCacheTests.all
              Tier.medium ProxyTests.all
              Tier.medium LoginTests.tests
              Tier.medium ConsoleTests.all
              Tier.medium TelemetryTests.all ])
        argv
