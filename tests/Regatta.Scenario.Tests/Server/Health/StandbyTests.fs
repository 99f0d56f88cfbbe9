/// Other sites must be able to reach a standby: docs/how-to/networks.md.
module Regatta.Scenario.Tests.StandbyTests

open Expecto
open Regatta.Scenario.Tests.Inviting
open Regatta.Testing.Sites

let private authority (address: string) = System.Uri(address).Authority
let private waitForHealthy (sites: int) (node: Node) = untilPrints $"Healthy: {sites} sites" (fun () -> node.Run "status")

/// The leader site eu, the standby us, and a site shop whose own way to us is closed.
let private withBlockedShop (fleet: Fleet) (hasRelay: bool) =
    task {
        let! eu = fleet.Leader(named "eu")
        let! us = fleet.Follower(eu, named "us")
        let! relay = fleet.Follower(eu, named "relay")
        let link = fleet.Link()
        let detour = [ "--replication.connect-to"; $"{authority us.ReplicationAddress}={authority link.Address}" ]
        let! shop = fleet.Follower((if hasRelay then relay else eu), named "shop" @ detour)
        do! sleep 240_000.
        return eu, us, shop, link
    }

let private byLeaderSite =
    contract "a planned promotion is refused while the leader site cannot reach the standby" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            do! waitForHealthy 2 us
            us.Link.Close()

            do!
                us.Run "site promote --skip-sites eu"
                |> expectFailure $"leader site cannot reach this standby at {authority us.ReplicationAddress}"

            do! eu.Run "kv put tea 3" |> succeeds
            us.Reconnect()
            do! us.Run "site promote" |> succeeds
        })

let private wrongAddress =
    onlySimulated "a standby whose address leads to another site is reported, and not promoted" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let wrong = fleet.Link()
            wrong.ForwardTo(Some eu.Ports.Replication)
            let! us = fleet.Follower(eu, named "us" @ [ "--replication.advertise-address"; wrong.Address ])
            do! waitForOutput "eu cannot reach this standby" (fun () -> eu.Run "status")
            do! us.Run "site promote" |> expectFailure "another site answers there"
        })

let private slowLink =
    onlySimulated "a standby that answers at only one address, two seconds away, can be promoted" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let us = fleet.FollowerSite([ eu ], 3, named "us")
            do! Fleet.Start us
            do! sleep 5000.
            us[0].Link.Close()
            us[1].Link.ResetConnections()
            us[1].Link.Delay(System.TimeSpan.FromSeconds 1.)
            us[2].Link.Close()
            do! us[0].Run "site promote" |> succeeds
        })

let private reported =
    onlySimulated "status names a follower site that cannot reach a standby, until it can" (fun fleet ->
        task {
            let! eu, us, shop, link = withBlockedShop fleet false

            for node in [ eu; us; shop ] do
                do! waitForOutput "shop cannot reach this standby" (fun () -> node.Run "status")

            link.ForwardTo(Some us.Ports.Replication)
            do! waitForHealthy 4 eu
        })

let private overridden =
    [ for scenario in [ "skipped"; "offline" ] ->
          onlySimulated $"a follower site that cannot reach a standby blocks its promotion, unless it is {scenario}" (fun fleet ->
              task {
                  let! _, us, shop, _ = withBlockedShop fleet false
                  do! us.Run "site promote --skip-sites relay" |> expectFailure "shop cannot reach this standby"

                  if scenario = "offline" then
                      do! shop.Stop()
                      do! sleep 11_000.

                  do! us.Run(if scenario = "skipped" then "site promote --skip-sites sh*" else "site promote") |> succeeds
              }) ]

let private relayed =
    onlySimulated "a site that follows a relay need not reach a standby" (fun fleet ->
        task {
            let! eu, us, shop, _ = withBlockedShop fleet true
            do! eu.Run "status" |> succeeds
            do! us.Run "site promote" |> succeeds
            do! Trees.writeAndReplicate us [ shop ]
        })

let private returned =
    onlySimulated "a standby that is down, or has just returned, is not reported as unreachable" (fun fleet ->
        task {
            let! eu, us, _, _ = withBlockedShop fleet true
            do! us.Stop()
            do! sleep 240_000.

            for second in 0..60 do
                if second = 1 then do! us.Start()
                let! status = eu.Run "status"
                Expect.isFalse (status.Output.Contains "this standby") status.Output
                do! sleep 1000.
        })

let tests = testList "standbys" ([ byLeaderSite; wrongAddress; slowLink; reported; relayed; returned ] @ overridden)
