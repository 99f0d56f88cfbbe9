/// A promotion while the standby still fetches a replaced table. See docs/design/storage.md#a-promotion-during-a-restore.
module Regatta.Scenario.Tests.FallbackTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Sites

let private force = "site promote --force --yes"

/// Returns the command that replaces the table `default` with one key.
let replaceWith (fleet: Fleet) (value: string) =
    let file = fleet.Path $"{value}.jsonl"
    File.WriteAllText(file, $"""{{"key":"key","value":"{value}"}}""")
    $"import {file} --replace --yes --max-delete-percent 100"

let waitForValue (value: string) (nodes: Node list) =
    task {
        for node in nodes do
            do! eventually $"a node has '{value}'" (fun outcome -> outcome.Output.TrimEnd() = value) (fun () -> node.Run "kv get key")
    }

/// Runs a command that replaces a table. These sites hear of the new table, but have no room for it.
let replaceWithout (sites: Node list list) (replace: unit -> Task<Outcome>) =
    task {
        let countFailures (site: Node list) = site |> List.sumBy (fun node -> node.Log.Split("A snapshot does not fit").Length)
        let before = List.map countFailures sites
        sites |> List.iter (fun site -> site.Head.SetDiskSpace DiskSpace.Full)
        do! replace () |> succeeds
        let hasFailed site count = countFailures site > count
        do! until "all sites have tried to fetch the table" (fun () -> Task.FromResult(List.forall2 hasFailed sites before))
    }

/// Stops the leader site. Then the other sites have room again.
let loseLeader (leader: Node) (others: Node list) =
    task {
        do! leader.Stop()
        others |> List.iter (fun node -> node.SetDiskSpace DiskSpace.Enough)
        do! sleep 2000.
    }

/// The leader site eu, a standby us of this size, and asia. All have "yesterday".
let private startSites (fleet: Fleet) (size: int) =
    task {
        let! eu = fleet.Leader(named "eu")
        let us = fleet.FollowerSite([ eu ], size, named "us")
        do! Fleet.Start us
        let! asia = fleet.Follower(eu, named "asia")
        let! _ = eu.Put("key", "yesterday")
        do! waitForValue "yesterday" (asia :: us)
        do! untilPrints "Healthy: 3 sites" (fun () -> eu.Run "status")
        return eu, us, asia
    }

let private fallsBack =
    onlySimulated "a forced promotion leads with the old table if no site has the new one, and all sites follow" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 3
            let backups = fleet.Path "backups"
            do! runAll eu.Run [ "kv put key today"; $"backup create {backups}"; "kv put key yesterday --wait-for us,asia" ]
            do! replaceWithout [ us; [ asia ] ] (fun () -> eu.Run $"backup restore {backups} --replace --yes --bump-revision 900000000000")
            let! lost = eu.Put("after", "the restore")
            do! loseLeader eu (asia :: us)

            let! promotion = us.Head.Run force
            Expect.equal promotion.Code 0 promotion.Errors
            Expect.stringContains promotion.Errors "so this site leads with the old one" "the plan"
            do! waitForValue "yesterday" (asia :: us)
            let! next = us.Head.Put("key", "tomorrow")
            Expect.isGreaterThan next lost "the next revision, although the restore was ahead of the clock"
            Expect.isFalse (us.Head.Log.Contains "moved to quarantine") "the empty new table is kept, and would hold up every purge"

            do! eu.Start()
            do! waitForValue "tomorrow" [ eu; asia ]
            do! untilPrints "the restore" (fun () -> eu.Run "site surplus --table default")
            do! us.Head.Run(replaceWith fleet "again") |> succeeds
            do! waitForValue "again" (eu :: asia :: us)
        })

let private prefersNew =
    onlySimulated "a forced promotion fetches the new table from a third site that has it" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 1
            do! replaceWithout [ us ] (fun () -> eu.Run(replaceWith fleet "today"))
            do! waitForValue "today" [ asia ]
            do! loseLeader eu us
            do! us.Head.Run force |> succeeds
            do! waitForValue "today" us
        })

let private skipsNew =
    onlySimulated "a skipped site that has the new table quarantines it, and fetches the old one" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 1
            do! replaceWithout [ us ] (fun () -> eu.Run(replaceWith fleet "today"))
            do! waitForValue "today" [ asia ]
            do! loseLeader eu us
            do! us.Head.Run $"{force} --skip-sites asia" |> succeeds
            do! waitForValue "yesterday" (asia :: us)
            do! untilPrints "today" (fun () -> asia.Run "site surplus --table default")
        })

let private catchesUpOld =
    onlySimulated "a site that missed the replacement takes the old table's last writes from a site that still serves it" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 1
            do! us.Head.Stop()
            do! eu.Run "kv put key evening --wait-for asia" |> succeeds
            do! replaceWithout [ [ asia ] ] (fun () -> eu.Run(replaceWith fleet "today"))
            do! loseLeader eu [ asia ]
            do! us.Head.Start()
            let! plan = us.Head.Run $"{force} --dry-run" |> output
            Expect.isMatch plan "leads with the old one.*from site asia" "the plan"
            do! us.Head.Run force |> succeeds
            do! waitForValue "evening" (asia :: us)
        })

let private replacedTwice =
    onlySimulated "a forced promotion is refused if another site has a version between the old table and the new one" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 1
            do! replaceWithout [ us ] (fun () -> eu.Run(replaceWith fleet "noon"))
            do! waitForValue "noon" [ asia ]
            do! replaceWithout [ [ asia ] ] (fun () -> eu.Run(replaceWith fleet "night"))
            do! loseLeader eu (asia :: us)
            let! refused = us.Head.Run force
            Expect.stringContains refused.Errors "Promote asia to keep that version" "the refusal"
            do! us.Head.Run $"{force} --skip-sites asia" |> succeeds
            do! waitForValue "yesterday" (asia :: us)
        })

let private crashed (size: int) =
    onlySimulated $"a standby of {size} that has crashed while it fetched the new table still leads with the old one" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet size
            do! replaceWithout [ us; [ asia ] ] (fun () -> eu.Run(replaceWith fleet "today"))
            do! loseLeader eu (asia :: us)
            do! us.Head.Simulated.Site.KillAsync()
            us |> List.iter _.Launch()
            do! waitForValue "yesterday" us
            do! us.Head.Run force |> succeeds
            do! waitForValue "yesterday" (asia :: us)
        })

let private crashedInPromotion =
    onlySimulated "a site that crashes right after its forced promotion finishes the fallback at its next start" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 1
            do! replaceWithout [ us; [ asia ] ] (fun () -> eu.Run(replaceWith fleet "today"))
            do! loseLeader eu (asia :: us)
            let node = us.Head.Simulated

            let crashing =
                node.Site.World.Logged.Subscribe(fun line -> if line.Text.Contains "of the catalogue" then ignore (node.KillAsync()))

            let! _ = us.Head.Run force
            crashing.Dispose()
            do! us.Head.Stop()
            Expect.isFalse (us.Head.Log.Contains "continues from before") "the node has crashed before the fallback"
            do! us.Head.Start()
            do! eventually "the table accepts writes" (fun outcome -> outcome.Code = 0) (fun () -> us.Head.Run "kv put other 1")
            do! waitForValue "yesterday" (asia :: us)
        })

let private arrivesLate =
    onlySimulated "a forced promotion keeps the new table if that arrives after the catch-up" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 3
            do! replaceWithout [ us; [ asia ] ] (fun () -> eu.Run(replaceWith fleet "today"))
            // The snapshot is in the new table's log. It is committed after the catch-up, and before the epoch.
            us.Head.DelayCommits("default", TimeSpan.FromSeconds 20.)
            us.Head.SetDiskSpace DiskSpace.Enough
            do! sleep 15_000.
            do! loseLeader eu [ asia ]
            us.Head.DelayCommits("catalogue", TimeSpan.FromSeconds 4.)
            let! promotion = us.Head.Run force
            Expect.equal promotion.Code 0 promotion.Errors
            Expect.stringContains promotion.Errors "leads with the old one" "the plan"
            do! waitForValue "today" (asia :: us)
        })

let private stagedTable =
    onlySimulated "a fallback rebuilds the rings that were copied from the discarded table" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 1
            let backups, plan = fleet.Path "backups", fleet.Path "plan.yaml"
            File.WriteAllText(plan, "rings: [ { name: canary, sites: [asia], bake: 1h }, { name: world, bake: 1h } ]")
            do! runAll eu.Run [ $"release init default --plan {plan}"; $"backup create {backups}"; "kv put key released -t default@draft" ]
            do! runAll eu.Run [ "release start default --yes"; "release promote default"; "release promote default" ]
            do! waitForValue "released" (asia :: us)
            do! asia.Stop()
            do! replaceWithout [ us ] (fun () -> eu.Run $"backup restore {backups} --tables default --replace --yes")
            // The new ring arrives, but not the table that it was copied from.
            us.Head.BlockBarriers("default", TimeSpan.FromSeconds 30.)
            us.Head.SetDiskSpace DiskSpace.Enough
            do! untilPrints "yesterday" (fun () -> us.Head.Run "kv get key -t default@world")
            do! sleep 5000.
            do! loseLeader eu us
            do! sleep 30_000.
            do! us.Head.Run force |> succeeds
            do! untilPrints "released" (fun () -> us.Head.Run "kv get key -t default@world")
            do! waitForValue "released" us
        })

let private missingRings =
    onlySimulated "a forced promotion rebuilds the rings of a restored table if neither has arrived" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 1
            let backups, plan = fleet.Path "backups", fleet.Path "plan.yaml"
            File.WriteAllText(plan, "rings: [ { name: canary, sites: [asia], bake: 1h }, { name: world, bake: 1h } ]")
            do! runAll eu.Run [ $"release init default --plan {plan}"; $"backup create {backups}" ]
            do! untilPrints "yesterday" (fun () -> us.Head.Run "kv get key -t default@world")
            do! asia.Stop()
            do! replaceWithout [ us ] (fun () -> eu.Run $"backup restore {backups} --replace --yes")
            do! sleep 5000.
            do! loseLeader eu us
            let! promotion = us.Head.Run force
            Expect.equal promotion.Code 0 promotion.Errors
            Expect.stringContains promotion.Errors "ring default@world has not reached" "the plan"
            do! untilPrints "yesterday" (fun () -> us.Head.Run "kv get key -t default@world")
            do! runAll us.Head.Run [ "kv put key released -t default@draft"; "release start default --yes" ]
            do! Fleet.Start [ eu; asia ]
            do! waitForValue "released" [ asia ]
        })

let private planned =
    onlySimulated "a planned promotion waits for the new table, and the leader site accepts writes meanwhile" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 1
            do! replaceWithout [ us ] (fun () -> eu.Run(replaceWith fleet "today"))
            let! timedOut = us.Head.Run "site promote"
            Expect.stringContains timedOut.Errors "still fetching table 'default'; nothing was changed" "the error after the timeout"
            let promoting = us.Head.Run "site promote"
            do! sleep 5000.
            let! _ = eu.Put("key", "meanwhile")
            us.Head.SetDiskSpace DiskSpace.Enough
            do! succeeds promoting
            do! waitForValue "meanwhile" (eu :: asia :: us)
        })

let private discardedRevision =
    onlySimulated "a node that still serves the old table refuses a revision that this table has discarded" (fun fleet ->
        task {
            let! eu, us, asia = startSites fleet 1
            let! kept = eu.Put("key", "kept")
            do! waitForValue "kept" (asia :: us)
            do! loseLeader eu []
            do! us.Head.Run force |> succeeds
            let! _ = us.Head.Put("key", "promoted")
            do! waitForValue "promoted" [ asia ]
            do! replaceWithout [ [ asia ] ] (fun () -> us.Head.Run(replaceWith fleet "today"))
            do! asia.Run $"kv get key --min-revision {kept + 1L}" |> Inviting.expectFailure "may have been discarded"
            let! value = asia.Run $"kv get key --min-revision {kept}" |> output
            Expect.equal (value.TrimEnd()) "promoted" "a read after a revision that the promotion has kept"
        })

let tests =
    testList
        "promotion during a replacement"
        [ fallsBack
          prefersNew
          skipsNew
          catchesUpOld
          replacedTwice
          crashed 1
          crashed 3
          crashedInPromotion
          arrivesLate
          discardedRevision
          stagedTable
          missingRings
          planned ]
