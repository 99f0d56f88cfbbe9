/// Which sites a caller may report for, register as, and lead as.
module Regatta.Server.Tests.SitePlacementTests

open System
open Expecto
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Server.Calls
open Regatta.Server.Leadership
open Regatta.Server.Tests.AuthorizerFixtures
open Regatta.Server.Tests.SiteFixtures

/// Asks for edge (table a), wide (tables a and c), free (all tables) and standby (which can be promoted).
let private reportableBy (caller: string) records =
    let sites = [ for name in [ "edge"; "wide"; "free"; "standby" ] -> Guid.NewGuid(), name ]
    let limits = [ placement "edge" [ "a" ]; placement "wide" [ "a"; "c" ] ]
    use site = leaderSite (rules () @ limits @ records @ [ for id, name in sites -> siteNode id name name ])
    let mayReport = site.Create<SitePlacements>().ReportableSites(siteCall caller)
    sites |> List.filter mayReport.Invoke |> List.map snd

let private mayRegister (caller: string) (id: Guid) (name: string) (address: string) =
    use site = leaderSite (rules ())
    let claimed = SiteNode(Site = CommandProtoMapper.Id id, NodeId = 1UL, SiteName = name, Address = address)
    site.Create<SitePlacements>().MayRegisterAs(siteCall caller, claimed)

let tests =
    testList
        "site placements"
        [ testCase "a limited relay reports only for sites whose tables it may all store" (fun () ->
              Expect.equal (reportableBy "relay" [ placement "relay" [ "a"; "b" ] ]) [ "edge" ] "the sites")
          testCase "a relay without a limit reports for every site that cannot be promoted" (fun () ->
              Expect.equal (reportableBy "relay" []) [ "edge"; "wide"; "free" ] "the sites")
          testCase "a site that is no relay reports only for itself" (fun () ->
              Expect.equal (reportableBy "wide" []) [ "wide" ] "the sites")
          testCase "no site registers a name or an address with a control character" (fun () ->
              Expect.isTrue (mayRegister "standby" otherId "standby" "http://standby:8444") "plain texts"
              Expect.isFalse (mayRegister "standby" otherId "stand\u001bby" "http://standby:8444") "the name"
              Expect.isFalse (mayRegister "standby" otherId "standby" "http://standby:8444/\u001b") "the address")
          testCase "a site that cannot be promoted does not register under the leader site's id" (fun () ->
              Expect.isTrue (mayRegister "edge" otherId "edge" "http://edge:8444") "its own id"
              Expect.isFalse (mayRegister "edge" localId "edge" "http://edge:8444") "the leader site's id")
          testCase "a limit for all sites prevents the promotion only of a site that is authenticated" (fun () ->
              let policies = AuthorizingNode([ placement "*" [ "a" ] ]).Policies
              Expect.isNull (policies.CheckPromoteRight Caller.Anonymous) "an anonymous site"
              Expect.stringContains (nonNull (policies.CheckPromoteRight(Caller.FromSiteName "edge"))).Message "be promoted" "a named site")
          testCase "with access rules, a site that is not authenticated cannot be promoted" (fun () ->
              Expect.isNotNull (AuthorizingNode(rules ()).Policies.CheckPromoteRight Caller.Anonymous) "the refusal") ]
