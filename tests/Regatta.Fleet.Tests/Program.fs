module Program

open Expecto
open Regatta.Testing

let private stream: Test list =
    [ Regatta.Fleet.Tests.WatermarkTests.tests
      Regatta.Fleet.Tests.TransferWindowTests.tests
      Regatta.Fleet.Tests.TransferTests.tests
      Regatta.Fleet.Tests.ReplaceTests.tests
      Regatta.Fleet.Tests.ReplaceKillTests.tests
      Regatta.Fleet.Tests.CompressionTests.tests
      Regatta.Fleet.Tests.HttpCompressionTests.tests
      Regatta.Fleet.Tests.TableRepairTests.tests
      Regatta.Fleet.Tests.SmallNodeTests.tests
      Regatta.Fleet.Tests.StreamTests.tests
      Regatta.Fleet.Tests.StreamFaultTests.tests ]

let private relays: Test list =
    [ Regatta.Fleet.Tests.RelayRuleTests.tests
      Regatta.Fleet.Tests.RelayTests.tests
      Regatta.Fleet.Tests.ProgressTests.tests
      Regatta.Fleet.Tests.SitePinTests.tests
      Regatta.Fleet.Tests.RelayedCallTests.tests
      Regatta.Fleet.Tests.LockRightsTests.tests
      Regatta.Fleet.Tests.ForwardedTableTests.tests ]

let private placement: Test list =
    [ Regatta.Fleet.Tests.PlacementTests.tests
      Regatta.Fleet.Tests.PurgeTests.tests
      Regatta.Fleet.Tests.DamagedFileTests.tests
      Regatta.Fleet.Tests.StolenSiteTests.tests
      Regatta.Fleet.Tests.HostileSiteTests.tests
      Regatta.Fleet.Tests.StrangerTests.tests ]

let private joining: Test list =
    [ Regatta.Fleet.Tests.JoinTests.all
      Regatta.Fleet.Tests.JoinAttackTests.all
      Regatta.Fleet.Tests.ExpiringTokenTests.tests
      Regatta.Fleet.Tests.RevokedKeyTests.tests
      Regatta.Fleet.Tests.WrongClockTests.tests
      Regatta.Fleet.Tests.DisclosureTests.tests
      Regatta.Fleet.Tests.RestoredSiteTests.tests
      Regatta.Fleet.Tests.AuthorityTests.tests
      Regatta.Fleet.Tests.OverloadTests.tests
      Regatta.Fleet.Tests.CloneTests.tests
      Regatta.Fleet.Tests.BalancerTests.tests ]

let private reports: Test list =
    [ Regatta.Fleet.Tests.ReportDeltaTests.tests
      Regatta.Fleet.Tests.ReportLimitTests.tests
      Regatta.Fleet.Tests.ReportTests.tests
      Regatta.Fleet.Tests.BundleTests.tests
      Regatta.Fleet.Tests.SignalTests.tests
      Regatta.Fleet.Tests.SystemRootsTests.tests
      Regatta.Fleet.Tests.StandbyTests.tests
      Regatta.Fleet.Tests.LogTests.tests ]

let private quotas: Test list =
    [ Regatta.Fleet.Tests.QuotaRuleTests.tests
      Regatta.Fleet.Tests.QuotaTests.tests
      Regatta.Fleet.Tests.Fuzzing.FuzzTests.tests
      Regatta.Fleet.Tests.FullDiskTests.tests ]

let private contracts: Test list =
    List.map Tier.medium [ Regatta.Fleet.Tests.GroupContractTests.tests; Regatta.Fleet.Tests.ChannelContractTests.tests ]

[<EntryPoint>]
let main argv =
    Sites.Drills.runWithWorker (testList "fleet" (stream @ relays @ placement @ joining @ reports @ quotas @ contracts)) argv
