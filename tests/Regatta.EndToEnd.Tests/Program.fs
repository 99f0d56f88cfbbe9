/// The built program in processes of its own, with real disks, signals and other programs.
module Program

open Expecto
open Regatta.Testing
open Regatta.EndToEnd.Tests

let private tests =
    [ HistoryTests.tests
      KillTests.tests
      DocumentTests.tests
      MonitoringTests.tests
      testList "http" [ HttpKeyTests.tests; HttpWatchTests.tests ]
      testList
          "etcd"
          [ Etcd.ClientTests.tests
            Etcd.HttpTests.tests
            Etcd.StreamTests.tests
            Etcd.RangeStreamTests.tests
            Etcd.LeaseTests.tests
            Etcd.OverloadTests.tests
            Etcd.HeldLockTests.tests ] ]

// From the files that `dotnet test` does not compile.
#if QUICK_TIER_ONLY
let private slowTests: Test list = []
#else
let private slowTests =
    [ SystemRootsTests.tests
      SignalTests.tests
      StopTests.tests
      FileLimitTests.tests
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
      CostTests.tests
      SiteHashTests.tests
      SiteListTests.tests
      FollowerSiteTests.tests
      FollowerScaleTests.tests
      DrillTests.tests
      RoamingClientTests.tests
      Tier.long StagedReleaseTests.tests
      Tier.long RecipeTests.tests
      Tier.long (testList "recipes" [ GeneratedClientTests.tests; GatewayTests.tests; WorkflowTests.tests ])
      MirrorTests.tests
      ApplicationTestingTests.tests
      WebsiteTests.tests
      HostileClientTests.tests
      CertificateTests.tests
      GoCertificateTests.tests
      BackupTests.tests
      Tier.long MinioTests.tests
      Tier.long Packaging.InstallTests.tests
      Tier.long Packaging.ChartTests.tests
      Tier.long Packaging.MachineTests.tests
      Packaging.ReleaseCheckTests.tests
      testList "http" [ HttpSiteTests.tests; HttpClientTests.tests ]
      testList
          "etcd"
          [ Etcd.DifferentialTests.tests
            Etcd.HeaderTests.tests
            Etcd.LargeRevisionTests.tests
            Etcd.ObjectTests.tests
            Etcd.LockTests.tests
            Etcd.ImportTests.tests
            Tier.long Etcd.ProgramTests.tests
            Tier.long Etcd.PatroniTests.tests
            Tier.long Etcd.KubernetesTests.tests ] ]
#endif

[<EntryPoint>]
let main argv =
    use _ = Http.Shared.lifetime
    let code = Sites.Drills.runWithWorker (testList "end to end" (tests @ List.map Tier.medium slowTests)) argv
    Etcd.Site.SharedSites.stop ()
    code
