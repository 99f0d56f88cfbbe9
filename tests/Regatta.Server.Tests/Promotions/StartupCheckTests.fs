/// When a node reports that its disks are older than its site's own promotion.
module Regatta.Server.Tests.StartupCheckTests

open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Server.Leadership
open Regatta.Server.Promotions
open Regatta.Server.Tests.SiteFixtures

let private createCheck (site: SiteParts) =
    site.Create<StartupSiteSurvey>() |> ignore
    site.Create<StartupCheck>()

/// The check's survey of the other sites has found this epoch. A real survey needs a network, so the test stores its result.
let private surveyed (site: SiteParts) (epoch: SiteEpoch) =
    let check, leadership = createCheck site, site.Get<SiteLeadership>()
    leadership.Apply(SiteEvent.EpochAnnounced(epoch, ImmutableArray.Empty))
    check.Facts <- StartupFacts leadership.Current
    check

let private atFollowerSite name (findings: int) (arrange: SiteParts -> StartupCheck) =
    testCase name (fun () ->
        use site = followerSite ()
        Expect.hasLength ((arrange site).OldDiskFindings()) findings "the findings")

let tests =
    testList
        "disks that lack the site's own promotion"
        [ atFollowerSite "are reported if other sites know that promotion" 1 (fun site -> surveyed site (forcedBy localId 1L))
          atFollowerSite "are not reported before the survey" 0 createCheck
          atFollowerSite "are not reported for the promotion of another site" 0 (fun site -> surveyed site (forcedBy otherId 1L))
          atFollowerSite "are not reported for a handover" 0 (fun site -> surveyed site (handover otherId localId))
          atFollowerSite "are not reported after the startup check has passed" 0 (fun site ->
              site.PassStartup()
              surveyed site (forcedBy localId 1L))
          atFollowerSite "are not reported once the catalogue is in a later epoch" 0 (fun site ->
              let check = surveyed site (forcedBy localId 1L)
              site.EnterEpoch(forcedBy otherId 2L)
              check) ]
