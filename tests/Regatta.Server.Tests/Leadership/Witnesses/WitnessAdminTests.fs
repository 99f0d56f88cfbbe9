/// The requests that `regatta site witnesses` refuses.
module Regatta.Server.Tests.WitnessAdminTests

open Expecto
open Regatta.Protocol.V1Ext
open Regatta.Server.Leadership.Witnesses
open Regatta.Server.Tests.AuthorizerFixtures
open Regatta.Server.Tests.SiteFixtures

let private three, others = [ "asia"; "eu"; "us" ], [ "africa"; "eu"; "us" ]
let private underWay = "another change of witnesses is under way"

let private dryRun stored (off: bool) (names: string list) () =
    use site = leaderSite (stored :: rules ())
    let request = WitnessesRequest(Off = off, DryRun = true)
    request.Sites.AddRange names
    site.Create<WitnessAdmin>().ListOrChangeAsync(callOf "root", request).GetAwaiter().GetResult() |> ignore

let tests =
    testList
        "a change of witnesses"
        [ testCase "cannot both turn them off and name sites" (fun () ->
              expectAnswer "allowed" (dryRun (witnesses three [] false) true [])
              expectAnswer "--off cannot be combined with a list of sites" (dryRun (witnesses three [] false) true three))
          testCase "is refused while another one is under way" (fun () ->
              expectAnswer underWay (dryRun (witnesses three [] true) false others)
              expectAnswer underWay (dryRun (witnesses three others true) true []))
          testCase "can be repeated while it is under way" (fun () ->
              expectAnswer "allowed" (dryRun (witnesses three others true) false three))
          testCase "can cancel their first setup" (fun () -> expectAnswer "allowed" (dryRun (witnesses three [] true) true [])) ]
