/// A new site starts from a table's content. Standbys and relays fetch the history afterwards.
module Regatta.Scenario.Tests.OmittedHistoryTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.EdgeTrustTests
open Regatta.Scenario.Tests.LargeValueTests
open Regatta.Testing
open Regatta.Testing.Sites

/// 100 kB that hardly compress.
let private version (number: int) = Convert.ToBase64String(Noise.bytes number 75_000)

let private versionCount = 30

/// Writes that many versions, and returns the revision of the first.
let private write (run: string -> Task<Outcome>) (keyOf: int -> string) =
    task {
        let! written = run $"kv put {keyOf 1} {version 1}" |> output
        do! runAll run [ for number in 2..versionCount -> $"kv put {keyOf number} {version number}" ]
        return int64 (written.Split(' ')[1])
    }

let private untilHasHistory (run: string -> Task<Outcome>) (first: int64) =
    untilPrints (version 1) (fun () -> run $"kv get state --revision {first}")

let private standby =
    onRealNodes "a standby of three nodes starts from the content, and gets the history while the table is written" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! untilUpgraded leader.Data
            let! first = write leader.Run (fun _ -> "state")
            let nodes = fleet.FollowerSite([ leader ], 3, [])
            do! Fleet.Start nodes
            do! fleet.WaitForLog $"began without its history up to revision {first + int64 versionCount - 1L}"
            use hasHistory = new CancellationTokenSource()

            let writing =
                task {
                    let mutable last = 0L

                    while not hasHistory.IsCancellationRequested do
                        let! revision = leader.Put("counter", $"{last}")
                        do! nodes.Head.WaitForRevision revision
                        last <- revision

                    return last
                }

            for node in nodes do
                do! untilHasHistory node.Run first

            hasHistory.Cancel()
            let! last = writing

            for node in nodes do
                do! node.WaitForRevision last

            do! nodes.Head.Run "table hash default" |> succeeds
            do! nodes.Head.Run "site promote --yes" |> succeeds
            do! nodes.Head.Run $"table revert default state --to {first} --yes" |> succeeds
            do! expectValue nodes.Head "state" (version 1)
        })

/// A leader site that the site `edge` may only follow.
let private startWithRules (fleet: Fleet) (ca: Authority) =
    task {
        let! home = fleet.Leader(named "home" @ ca.Tls "home")
        let rules = [ "root * admin"; "home * follow,forward,promote"; "edge * follow" ]
        do! runAll (ca.RunAsRoot home) [ for rule in rules -> $"access grant {rule}" ]
        do! untilUpgraded home.Data
        return home
    }

let private edge =
    onRealNodes "an edge site fetches only the content and says where its history begins, until it becomes a relay" (fun fleet ->
        task {
            let ca = Authority(fleet.Certificates "certificates")
            let! home = startWithRules fleet ca
            let! first = write (ca.RunAsRoot home) (fun _ -> "state")
            let! edge = fleet.Follower(home, named "edge" @ ca.Tls "edge")
            let! current = ca.RunAsRoot edge "kv get state" |> output
            Expect.isTrue (current = version versionCount) "the value"
            Expect.isLessThan home.Link.Relay.DownstreamBytes 1_000_000L "the bytes for 100 kB of content and 3 MB of history"
            let! watch = ca.RunAsRoot edge $"kv watch state --from-revision {first}"
            let omitted = first + int64 versionCount - 1L
            Expect.stringContains watch.Errors $"up to revision {omitted} were compacted" "where a watch can begin"

            // On a new connection, these changes make the upstream's first answer about the history a batch in parts.
            do! runAll (ca.RunAsRoot home) [ for number in 1..3 -> $"kv put other {version number}" ]
            do! untilPrints (version 3) (fun () -> ca.RunAsRoot edge "kv get other")
            // The table is idle, so the snapshot with the history has the table's own revision.
            do! edge.Stop()
            do! edge.Start()
            do! ca.RunAsRoot home "access grant edge * follow,forward" |> succeeds
            do! untilHasHistory (ca.RunAsRoot edge) first
            do! edge.Stop()
            do! edge.Start()
            do! ca.RunAsRoot home "kv put after 1" |> succeeds
            do! untilPrints "1" (fun () -> ca.RunAsRoot edge "kv get after")
            do! untilHasHistory (ca.RunAsRoot edge) first
        })

let private relayed =
    onRealNodes "a site that follows a new relay gets the history after the relay" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! untilUpgraded leader.Data
            let! first = write leader.Run (fun _ -> "state")
            let! relay = fleet.Follower leader
            let unreachable = [ "--replication.connect-to"; $"{Uri(leader.ReplicationAddress).Authority}=127.0.0.1:1" ]
            let! shop = fleet.Follower(relay, unreachable)
            do! untilHasHistory shop.Run first
        })

let private restored =
    onRealNodes "a restored table also starts from its content, and a forced promotion's plan names the missing history" (fun fleet ->
        task {
            let ca, backups = Authority(fleet.Certificates "certificates"), fleet.Path "backups"
            let! home = startWithRules fleet ca
            let! first = write (ca.RunAsRoot home) (fun _ -> "state")
            do! runAll (ca.RunAsRoot home) [ $"backup create {backups}"; $"backup restore {backups} --tables default --replace --yes" ]
            let! edge = fleet.Follower(home, named "edge" @ ca.Tls "edge")
            do! untilPrints (version versionCount) (fun () -> ca.RunAsRoot edge "kv get state")
            Expect.isLessThan home.Link.Relay.DownstreamBytes 1_000_000L "the bytes for 100 kB of content and 3 MB of history"

            // A purge leaves the upstream no history to give.
            let! listing = ca.RunAsRoot home "table log default -o jsonl" |> output
            let revision = Text.RegularExpressions.Regex.Match(listing, "\"revision\": ?\"?([0-9]+)").Groups[1].Value
            let promotable = "access grant edge * follow,forward,promote"
            do! runAll (ca.RunAsRoot home) [ $"table purge default --through {revision} --yes"; promotable ]
            do! untilPrints "default: this site has not fetched" (fun () -> ca.RunAsRoot edge "site promote --force --dry-run")
            let! past = ca.RunAsRoot edge $"kv get state --revision {first}"
            Expect.notEqual past.Code 0 "a read of the omitted history"
        })

let private appendOnly =
    onRealNodes "a table whose history is no larger than its content arrives once, with the history" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! untilUpgraded leader.Data
            let! first = write leader.Run (fun number -> $"key{number}")
            let! follower = fleet.Follower leader
            do! expectValue follower $"key1 --revision {first}" (version 1)
            do! expectValue follower $"key{versionCount}" (version versionCount)
            Expect.isLessThan leader.Link.Relay.DownstreamBytes 3_500_000L "the bytes for 3 MB of content"
        })

let tests = testList "omitted history" (List.map Tier.medium [ standby; edge; relayed; restored; appendOnly ])
