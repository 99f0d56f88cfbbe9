/// A command that changes "this site" never reaches another one. ProgressTests has the failover within a site.
module Regatta.Scenario.Tests.SitePinTests

open System.IO
open System.Threading
open Expecto
open Regatta.Scenario.Tests.Inviting
open Regatta.Testing.Sites

let private runAt (nodes: Node list) (line: string) =
    let endpoints = nodes |> List.map _.Endpoint |> String.concat ","
    regatta $"{line} --timeout 5s --endpoints {endpoints}"

let private threeSites (fleet: Fleet) =
    task {
        let! eu = fleet.Leader(named "eu")
        let us = fleet.FollowerSite([ eu ], 3, named "us")
        do! Fleet.Start us
        let! asia = fleet.Follower(eu, named "asia")
        do! eu.Run "status --wait 60s" |> succeeds
        return eu, us, asia
    }

let private mixed =
    onlySimulated "commands that change a site refuse the endpoints of two sites" (fun fleet ->
        task {
            let! eu, us, asia = threeSites fleet
            us[0].Isolate()
            do! eu.Run "table create more" |> succeeds
            do! sleep 15_000.

            for line in
                [ "site promote"
                  "site promote --force --yes"
                  "node add 4=127.0.0.1:1"
                  "node remove 1 --yes"
                  "table adopt default --yes"
                  "table move-leader default --to 1" ] do
                do! runAt [ us[0]; asia ] line |> expectFailure $"{us[0].Endpoint} is in us, {asia.Endpoint} is in asia"
        })

let private silent =
    onlySimulated "a promotion whose first endpoint is down moves only to a node of the same site" (fun fleet ->
        task {
            // Unlike the fleet's nodes, these have a machine each.
            let world = fleet.LeaderSite(1, []).Head.Simulated.Site.World
            let eu, us, asia = world.AddSite("eu", 1, true), world.AddSite("us", 3, false), world.AddSite("asia", 3, false)
            do! eu.StartAsync()

            for site in [ us; asia ] do
                site.Options["replication.leader-address"] <- eu.Addresses
                do! site.StartAsync()
                do! sleep 5_000.
                do! site.Nodes[0].StopAsync()

            do! sleep 15_000.
            use shell = us.NewClient "operator"

            let promote (first: string) =
                let endpoints = $"{first},{us.Nodes[1].Endpoint},{us.Nodes[2].Endpoint}"
                shell.RunAsync([| "site"; "promote" |], readOnlyDict [ "REGATTA_ENDPOINTS", endpoints ])

            for stranger in [ asia.Nodes[0].Endpoint; $"{us.Nodes[0].Machine.Address}:8543" ] do
                let! refused = promote stranger
                Expect.stringContains refused.Errors $"cannot tell whether {stranger} is a node of us" "another host or port"

            let! promoted = promote us.Nodes[0].Endpoint
            Expect.stringContains promoted.Errors "us is now the leader site" "with the endpoints of one site"
        })

let private sharedMachine =
    onlySimulated "a promotion whose first endpoint is down on a shared machine names the endpoint to put first" (fun fleet ->
        task {
            let! _, us, asia = threeSites fleet
            do! us[0].Stop()
            do! sleep 15_000.
            do! runAt [ us[0]; asia ] "site promote" |> expectFailure $"cannot tell whether {us[0].Endpoint} is a node of asia"
            do! runAt us "site promote" |> expectFailure $"put {us[1].Endpoint} first"
            do! runAt [ us[1]; us[0]; us[2] ] "site promote" |> succeeds
        })

let private redirected =
    onlySimulated "a promotion is refused if its address leads to another site after the plan" (fun fleet ->
        task {
            let! _, us, asia = threeSites fleet
            let balancer = fleet.Link()
            balancer.ForwardTo(Some us[0].Ports.Clients)

            use errors =
                { new StringWriter() with
                    member writer.WriteLine(line: string | null) =
                        balancer.ForwardTo(Some asia.Ports.Clients)
                        writer.Write line }

            let arguments = [ "site"; "promote"; "--force"; "--old-leader-stopped"; "--yes"; "--endpoints"; balancer.Address ]
            let! code = start arguments Stream.Null errors CancellationToken.None
            Expect.isMatch (string errors) @"(?s)\(us\) becomes.*meant for another site" "the plan and the refusal"
            Expect.equal code 1 "the exit code"
        })

let tests = testList "one site per command" [ mixed; silent; sharedMachine; redirected ]
