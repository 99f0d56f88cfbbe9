module Program

open Expecto
open Regatta.Testing

[<EntryPoint>]
let main argv =
    TestEntry.run
        (testList
            "cli"
            [ TextTests.all
              RecordTests.all
              TxnTextTests.all
              SettingsTests.all
              ClientFailoverTests.all
              ClientStreamTests.all
              ClientOutcomeTests.all
              testSequenced ClientTelemetryTests.all
              ClientSessionTests.all
              PutPipelineTests.all
              UsageTests.all
              KvReadTests.all
              KvWriteTests.all
              TableAndClusterTests.all
              ExitCodeTests.all
              BulkTests.all
              SiteStatusTests.all
              SiteNodeTests.all
              DevTests.all
              DevRunTests.tests
              MistakeTests.all
              NodeTests.all
              WriteOutcomeTests.all
              WatchTests.all
              SecurityCommandTests.all
              BackupTests.all
              BackupSetTests.all
              HistoryTests.all
              LeaseTests.all
              TopTests.all
              EveryCommandTests.all
              Tier.medium ConsoleTests.all
              Tier.medium TelemetryTests.all ])
        argv
