/// `regatta status` while nodes and sites fail.
module Regatta.Scenario.Tests.StatusTests

open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Cli.Running
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private waitForStatus (node: Node) text = untilPrints text (fun () -> node.Run "status")

let private expectOutcome code (patterns: string list) (running: System.Threading.Tasks.Task<Outcome>) =
    task {
        let! status = running
        Expect.equal status.Code code (status.Output + status.Errors)

        for pattern in patterns do
            Expect.isMatch status.Output pattern "the status"
    }

/// Runs the suggested command that starts with these words.
let private runSuggested (node: Node) (words: string) =
    task {
        let! status = node.Run "status"
        return! regatta (Regex.Match(status.Output, $": regatta ({words}.*)").Groups[1].Value)
    }

let private nodes =
    onRealNodes "names a stopped node, then the lost majority, and waits until the site is back" (fun fleet ->
        task {
            let site = fleet.Site("leader", 3, [ "--tables.names"; "default" ])
            site |> List.iter _.Launch()
            do! site[0].Run "status --wait 90s" |> expectOutcome ExitCode.Ok [ "^Healthy: 1 site, 3 nodes" ]
            do! site[2].Stop()
            do! waitForStatus site[0] "2/3"
            do! site[0].Run "status" |> expectOutcome ExitCode.Failed [ @"\* default: node 3 "; @"\n3 +\S+ +unreachable" ]
            do! site[1].Stop()
            do! waitForStatus site[0] "PROBLEMS\n* default: no majority: node 1 reaches 1 of 3 nodes"
            do! runSuggested site[0] "node list" |> succeeds
            site.Tail |> List.iter _.Launch()
            do! site[0].Run "status --wait 90s" |> succeeds
        })

let private sites =
    simulated "leads from a dead leader site through a promotion to the writes that were given up" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            let! asia = fleet.Follower(eu, named "asia")
            do! waitForStatus us "Healthy: 3 sites"
            do! asia.Stop()
            eu.Link.Close()
            do! eu.Run "kv put unreplicated 1" |> succeeds
            do! eu.Stop()
            do! waitForStatus us "eu: the leader site is down"
            do! waitForStatus us "NOT CHECKED\n* asia"

            do!
                us.Run "status"
                |> expectOutcome ExitCode.Failed [ @"asia +follower +unknown +\? +\d\d+s +\?"; "default +leader_unreachable" ]

            do! runSuggested us "site promote" |> succeeds

            do! us.Run "site promote --force --yes" |> succeeds
            let! reply = V1Ext.Site.SiteClient(us.V1).SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())
            Expect.equal [ for site in reply.Sites -> site.Name, site.Leads ] [ "us", true; "asia", false; "eu", false ] "one leader site"
            Expect.isGreaterThan reply.Sites[1].StalenessMs reply.Sites[1].AgeMs "the staleness of a dead site, for every client"

            eu.Launch()
            do! waitForStatus us "discarded when another site was promoted\n"
            do! runSuggested us "site surplus" |> expectOutcome ExitCode.Ok [ "unreplicated" ]
        })

let private rights =
    simulated "is unknown for a caller with few rights, who sees the figures of its own tables only" (fun fleet ->
        task {
            let! node = fleet.Leader()
            do! node.Run "table create secret" |> succeeds
            let! root = node.Run "access token create root" |> output
            do! node.Run $"access grant root * admin --token={root}" |> succeeds
            do! node.Run $"access grant app default read --token={root}" |> succeeds
            let! app = node.Run $"access token create app --token={root}" |> output
            do! node.Run $"status --token={root}" |> expectOutcome ExitCode.Ok [ @"secret +ok +\d" ]

            do!
                node.Run $"status --wait 1h --token={app}"
                |> expectOutcome ExitCode.Unchecked [ "^Unknown"; @"default +ok +\d"; @"secret +ok +\? +\?" ]
        })

let private backups =
    simulated "shows the age of the newest backup, and a backup that fails" (fun fleet ->
        task {
            let storage = fleet.Path "backups"
            let! node = fleet.Leader [ "--backup.storage"; storage ]
            do! waitForStatus node "s old"
            do! node.Stop()
            Directory.Delete(storage, true)
            File.WriteAllText(storage, "not a directory")
            do! node.Start()
            do! waitForStatus node "the last scheduled backup failed"
            do! node.Run "status" |> expectOutcome ExitCode.Failed [ "none found" ]
        })

let private feedback =
    onRealNodes "omits the applications' feedback on releases, which can quote stored values" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! _ = fleet.Follower(node, named "edge")
            let plan = fleet.Path "plan.yaml"
            File.WriteAllText(plan, "{ rings: [{ name: canary, sites: [edge], bake: 1h }, { name: world }] }")
            do! node.Run $"release init default --plan {plan}" |> succeeds
            let site = V1Ext.Site.SiteClient node.V1
            let! health = site.HealthAsync(V1Ext.HealthRequest()).ResponseAsync
            Expect.isEmpty health.Sites[0].Feedback "the feedback"
        })

let private certificates =
    onRealNodes "names a certificate that expires within a week" (fun fleet ->
        task {
            let issued = fleet.Certificates "certificates"
            issued.CreateAuthority "ca"
            issued.Issue("ca", "node", [ "127.0.0.1" ])
            issued.Trust("trusted", [ "ca" ])
            let files = issued.Files(Some "node", "trusted")
            let! node = fleet.Leader(SiteRightsTests.tls files)

            do!
                SiteRightsTests.runAs files node "status"
                |> expectOutcome ExitCode.Failed [ "a certificate expires at .*node.crt"; @"\dh left" ]
        })

let private revoked =
    simulated "says at a forgotten site that it is refused, and does not call the leader site down" (fun fleet ->
        task {
            let issued = fleet.Certificates "certificates"
            issued.CreateAuthority "ca"
            let files name = issued.Files(Some name, "ca")

            for name in [ "home"; "edge" ] do
                issued.Issue("ca", name, [ "127.0.0.1" ])

            let! home = fleet.Leader(SiteRightsTests.tls (files "home") @ named "home")
            let! edge = fleet.Follower(home, SiteRightsTests.tls (files "edge") @ named "edge")
            let run = SiteRightsTests.runAs (files "home")
            do! untilPrints "home" (fun () -> run edge "site list")
            do! run home "site forget edge --force --yes" |> succeeds
            do! untilPrints "its reports cannot reach this node, because" (fun () -> run edge "status")
            let! status = run edge "status"
            Expect.stringContains status.Output "is not allowed to connect" "the cause"
            Expect.isFalse (status.Output.Contains "is down" || status.Output.Contains "site promote") status.Output
        })

let private interrupted =
    onlySimulated "blames the successor that has died during a handover, not the sites on the way to it" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            let! relay = fleet.Follower(eu, named "hub")
            let! edge = fleet.Follower(relay, named "edge")
            do! waitForStatus edge "Healthy: 4 sites"
            do! fleet.StopAt("HandedOver", us, fun () -> us.Run "site promote")

            for node in [ edge; relay; eu ] do
                do! waitForStatus node "us: the leader site is down"
                let! status = node.Run "status"
                Expect.isFalse (status.Output.Contains ": the site is down") status.Output
        })

let tests =
    testList "health status" [ Tier.medium nodes; Tier.medium sites; rights; revoked; interrupted; backups; feedback; certificates ]
