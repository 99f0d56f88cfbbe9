module Program

open Expecto
open Regatta.Integration.Tests
open Regatta.Testing
open Regatta.Testing.Sites

[<EntryPoint>]
let main argv =
    use _ = Http.Shared.lifetime

    runWithWorker
        (testList
            "integration"
            [ HistoryTests.tests
              Tier.medium StopTests.tests
              Tier.medium FileLimitTests.tests
              KillTests.tests
              Tier.medium SyncFailureTests.tests
              Tier.medium DiskFullTests.tests
              Tier.medium PowerLossTests.tests
              Tier.medium CorruptionTests.tests
              Tier.medium RealDataTests.tests
              Tier.medium SiteStartTests.tests
              Tier.medium SiteKillTests.tests
              Tier.medium SiteDiskTests.tests
              Tier.medium SiteAwayTests.tests
              Tier.medium RestoredCopyTests.tests
              SiteScaleTests.tests
              Tier.medium CostTests.tests
              Tier.medium SiteHashTests.tests
              Tier.medium SiteListTests.tests
              Tier.medium FollowerSiteTests.tests
              FollowerScaleTests.tests
              Tier.medium DrillTests.tests
              RoamingClientTests.tests
              DocumentTests.tests
              Tier.long StagedReleaseTests.tests
              Tier.long RecipeTests.tests
              Tier.medium WebsiteTests.tests
              testList "http" [ HttpKeyTests.tests; HttpWatchTests.tests; HttpSiteTests.tests; Tier.medium HttpClientTests.tests ]
              Tier.medium HostileClientTests.tests
              Tier.medium CertificateTests.tests
              Tier.medium BackupTests.tests
              MonitoringTests.tests ])
        argv
