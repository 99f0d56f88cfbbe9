module Program

open Expecto
open Regatta.Integration.Tests
open Regatta.Testing

[<EntryPoint>]
let main argv =
    TestEntry.run
        (testList
            "integration"
            [ HistoryTests.tests
              StopTests.tests
              FileLimitTests.tests
              KillTests.tests
              SyncFailureTests.tests
              DiskFullTests.tests
              PowerLossTests.tests
              CorruptionTests.tests
              RealDataTests.tests
              SiteStartTests.tests
              SiteKillTests.tests
              SiteDiskTests.tests
              SiteAwayTests.tests
              RestoredCopyTests.tests
              SiteScaleTests.tests
              SiteHashTests.tests
              SiteListTests.tests
              FollowerSiteTests.tests
              FollowerScaleTests.tests
              DrillTests.tests
              UpgradeTests.tests
              ReleaseDataTests.tests
              RoamingClientTests.tests
              DocumentTests.tests
              WebsiteTests.tests
              HostileClientTests.tests
              CertificateTests.tests
              BackupTests.tests
              MonitoringTests.tests ])
        argv
