module Regatta.Scenario.Tests.StatusCommandTests

open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Sites

let private silentSite =
    onlySimulated "--wait prints a silent site once, and a new site of the same name does not hide it" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! former = fleet.Follower(home, named "shop")
            do! Trees.waitForAddresses former [ "home" ]
            do! untilPrints "Healthy: 2 sites" (fun () -> home.Run "status")
            do! former.Stop()
            do! untilPrints "is down" (fun () -> home.Run "status")
            let! waited = home.Run "status --wait 1m30s"
            Expect.equal (Regex.Count(waited.Output + waited.Errors, "is down")) 1 waited.Output

            let! successor = fleet.Follower(home, named "shop")
            let! status = home.Run "status --wait 1m"
            Expect.stringContains status.Errors "another site named 'shop' is silent" status.Output
            do! home.Run(Regex.Match(status.Errors, "`regatta (.*) --endpoints .+`").Groups[1].Value + " --yes") |> succeeds
            let! status = home.Run "status --wait 1m"
            Expect.equal (status.Code, status.Errors) (0, "") "after the advice was followed"
            do! Trees.writeAndReplicate home [ successor ]
        })

let tests = testList "status command" [ Tier.medium silentSite ]
