/// `regatta table log`, and the timeline of the console.
module Regatta.Scenario.Tests.LogTests

open System
open System.IO
open Expecto
open Regatta.Scenario.Tests.Trees
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

/// Compares "author|message|changes|keys" of each revision, and what the command says about the log's end.
let private expectLog (node: Node) (arguments: string) (endMessage: string) (expected: string list) =
    task {
        let! outcome = node.Run $"table log {arguments} -o simple"
        let rows = [ for line in outcome.Output.Split('\n', StringSplitOptions.RemoveEmptyEntries) -> line.Split '\t' ]
        Expect.equal (outcome.Code, outcome.Errors.Replace("regatta: ", "").Trim()) (0, endMessage) arguments
        Expect.equal [ for row in rows -> String.Join('|', row[2..]) ] expected arguments
    }

let private page (node: Node) (prefix: string) =
    let request = V1Ext.TableLogRequest(Table = bytes "default", Prefix = bytes prefix)
    V1Ext.History.HistoryClient(node.V1).LogAsync(request, withTestTimeout ()).ResponseAsync

let private timeline (node: Node) = V1Ext.Site.SiteClient(node.V1).TimelineAsync(V1Ext.TimelineRequest(), withTestTimeout ()).ResponseAsync

let private following =
    simulated "a follower site has the same log, also when it is cut off or promoted" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home" @ withoutEtcd)
            let! edge = fleet.Follower(home, named "edge" @ withoutEtcd)
            do! runAll edge.Run [ "kv put a 1 -m first"; "kv put b 1 --ttl 2s" ]
            do! untilPrints "lease expired" (fun () -> edge.Run "table log default")
            let! original = page home ""
            let! _ = home.Stop()
            let! copy = page edge ""
            Expect.equal copy original "the page, with its times"

            let before = [ "-|lease expired|1|delete b"; "-|-|1|put b"; "-|first|1|put a" ]
            do! expectLog edge "default --limit 2" "for older revisions, add --to-revision 1" before[..1]
            do! runAll edge.Run [ "site promote --force --yes"; "kv put c 1" ]

            let breakLine =
                "-|the leader site is edge from here on; revisions jump from 3 (restore, forced promotion or release remove)|0|-"

            do! expectLog edge "default" "" ("-|-|1|put c" :: breakLine :: before)
            do! expectLog edge "default --to-revision 1000" "" before
            do! expectLog edge "default --prefix a" "" [ breakLine; before[2] ]
        })

let private rights =
    simulated "rights to a prefix show no keys, counts or messages outside it" (fun fleet ->
        task {
            let! node = fleet.Leader withoutEtcd
            let! root = node.Run "access token create root" |> output
            let asRoot line = node.Run $"{line} --token {root.Trim()}"
            do! runAll asRoot [ "access grant root * admin"; "access grant alice default read --prefix a/" ]
            do! runAll asRoot [ "kv put a/1 1"; "kv put b/1 1 -m secret"; "kv del a z --yes -m both" ]
            let! alice = asRoot "access token create alice" |> output
            let arguments = $"default --token {alice.Trim()}"
            do! expectLog node $"{arguments} --prefix a/" "" [ "root|both|1|delete a/1"; "root|-|1|put a/1" ]

            for wider in [ ""; " --prefix a" ] do
                do! node.Run $"table log {arguments}{wider}" |> PlacementTests.expectRefusedWith "may not read"
        })

let private staged =
    simulated "the log of a staged table has only the releases of the site's ring" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home" @ withoutEtcd)
            let! lab = fleet.Follower(home, named "lab" @ withoutEtcd)
            let plan = fleet.Path "plan.yaml"
            File.WriteAllText(plan, "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world }]")
            do! runAll home.Run [ "kv put old 1"; $"release init default --plan {plan}"; "kv put new 1 -t default@draft" ]
            do! home.Run "release start default --yes -m try" |> succeeds
            do! untilPrints ")\t1\tput new" (fun () -> lab.Run "table log default -o simple")
            do! untilPrints "\ttry - release from " (fun () -> lab.Run "table log default -o simple")
            do! expectLog lab "default --prefix old" "" [ "-|-|1|put old" ]
            do! home.Run "release abort default -m no" |> succeeds
            do! untilPrints ": no\t1\tdelete new" (fun () -> lab.Run "table log default -o simple")
            do! expectLog home "default" "" [ "-|-|1|put old" ]
            let! steps = timeline home
            Expect.equal [ for event in steps.Events -> string event.Release.Kind ] [ "Aborted"; "Started"; "Planned" ] "the timeline"
        })

let private laterTables =
    simulated "a table that is created and staged after a promotion has no promotion in its log" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home" @ withoutEtcd)
            let! edge = fleet.Follower(home, named "edge" @ withoutEtcd)
            let plan = fleet.Path "plan.yaml"
            File.WriteAllText(plan, "rings: [{ name: canary, sites: [edge], bake: 1h }, { name: world }]")
            do! runAll edge.Run [ "site promote"; "table create later"; "kv put a 1 -t later"; $"release init later --plan {plan}" ]
            do! untilPrints "the leader site is edge" (fun () -> edge.Run "table log default")
            let! log = edge.Run "table log later" |> output
            Expect.stringContains log "put a" "the write"
            Expect.isFalse (log.Contains "the leader site is") log
        })

let private bounded =
    onRealNodes "the log continues past an empty page and a restore, and ends at a purge" (fun fleet ->
        task {
            let! node = fleet.Leader withoutEtcd
            let backup = fleet.Path "backup"
            do! runAll node.Run [ "kv put secret 1"; "kv del secret"; "kv put kept 1" ]
            do! runAll node.Run [ "table purge default --through 2 --yes"; $"backup create {backup}"; "kv put lost 1" ]
            do! node.Run $"backup restore {backup} --replace --yes" |> succeeds
            let endMessage = "the log ends here: this node's changelog has no revisions before 3"
            let expected = [ "-|revisions jump from 3 (restore, forced promotion or release remove)|0|-"; "-|-|1|put kept" ]
            do! expectLog node "default" endMessage expected

            let large = V1.PutRequest(Table = bytes "default", Key = bytes "large", Value = bytes (String('x', 1_000_000)))

            for _ in 1..18 do
                let! _ = V1.KV.KVClient(node.V1).PutAsync(large, withTestTimeout ())
                ()

            let! first = page node "kept"
            Expect.isEmpty first.Entries "one call does not read that far"
            do! expectLog node "default --prefix kept" endMessage expected
            let! json = node.Run "table log default --limit 1 -o json" |> output
            Expect.stringContains json """"changes":1,"keys":[{"key":"large","change":"put"}]""" "JSON"
        })

let private promotions =
    simulated "all sites have the same promotions in their timeline, also after a restart" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! edge = fleet.Follower(home, named "edge")
            do! edge.Run "site promote" |> succeeds
            do! writeAndReplicate edge [ home ]
            let! _ = edge.Stop()
            do! home.Run "site promote --force --yes" |> succeeds
            do! edge.Start()
            do! writeAndReplicate home [ edge ]
            let! homeTimeline = timeline home
            let! edgeTimeline = timeline edge
            let promotions = [ for event in homeTimeline.Events -> event.Promotion.Site, event.Promotion.IsForced, event.TimeMs > 0L ]
            Expect.equal promotions [ "home", true, true; "edge", false, true ] "site, force, and whether the time is known"
            Expect.equal edgeTimeline.Events homeTimeline.Events "the other site's timeline"
            Expect.isFalse edgeTimeline.LacksOlderPromotions "nothing is missing"
        })

let tests = testList "log" [ following; rights; staged; laterTables; Tier.medium bounded; promotions ]
