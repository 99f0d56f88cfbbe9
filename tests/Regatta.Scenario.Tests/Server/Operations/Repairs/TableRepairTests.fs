/// Tests that nodes find damaged tables and replace them, and that they discard nothing if there is no good copy.
module Regatta.Scenario.Tests.TableRepairTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Storage.DataDirectory
open Regatta.Storage.Stores
open Regatta.Testing
open Regatta.Testing.Sites

let private marker = "this-value-will-rot"

let private filesOf (group: string) (node: Node) (pattern: string) =
    Directory.GetFiles(Path.Combine(node.Data, "tables", group), pattern, SearchOption.AllDirectories)

let private files = filesOf "10001"

/// Writes the marker between other values, so that opening the table does not read its blocks.
let private fill (node: Node) =
    task {
        let! _ = node.Put("a", String('a', 12_000))
        let! _ = node.Put("key", marker + String('k', 12_000))
        return! node.Put("z", String('z', 12_000))
    }

/// Flips one bit of a text in the files of the keys, whose column family is named "default".
let private flipBitIn (group: string) (marker: string) (node: Node) =
    let flip (path: string) =
        let content = File.ReadAllBytes path
        let find (text: string) = content.AsSpan().IndexOf((bytes text).Span)
        let at = if find "namedefault" >= 0 then find marker else -1

        if at >= 0 then
            content[at] <- content[at] ^^^ 1uy
            File.WriteAllBytes(path, content)

        at >= 0

    Expect.isNonEmpty (filesOf group node "*.sst" |> Array.filter flip) "files with the marker"

let private corruptMarker = flipBitIn "10001" marker
let private deleteFiles (pattern: string) (node: Node) = files node pattern |> Array.iter File.Delete
let private scrubAt (position: string) (node: Node) = File.WriteAllText(Path.Combine(node.Data, "scrub.json"), position)
let private scrubNow = scrubAt ""
let private isQuarantined (node: Node) = Directory.Exists(Path.Combine(node.Data, "quarantine"))

let private restart (damages: (Node -> unit) list) (node: Node) =
    task {
        do! node.Stop()
        damages |> List.iter (fun damage -> damage node)
        node.Launch()
    }

let private waitForMarker (node: Node) = untilPrints marker (fun () -> node.Run "kv get key --consistency local")
let private waitForStatus (text: string) (node: Node) = untilPrints text (fun () -> node.Run "status")

let private expectReplication (leader: Node) (node: Node) =
    task {
        let! revision = leader.Put("later", "v")
        do! node.WaitForRevision revision
    }

let private twoSites (fleet: Fleet) =
    task {
        let! leader = fleet.Leader()
        let! follower = fleet.Follower(leader, named "shop")
        let! revision = fill leader
        do! follower.WaitForRevision revision
        return leader, follower
    }

let private threeNodes (fleet: Fleet) =
    task {
        let nodes = fleet.LeaderSite(3, [])
        do! Fleet.Start nodes
        let! revision = fill nodes.Head

        for node in nodes do
            do! node.WaitForRevision revision

        return nodes
    }

let private repairFromUpstreamTest (name: string) damages (isKept: bool) =
    onRealNodes $"a follower site gets a good copy after {name}" (fun fleet ->
        task {
            let! leader, follower = twoSites fleet
            do! restart damages follower
            do! waitForMarker follower
            do! expectReplication leader follower
            do! restart [] follower
            do! waitForMarker follower
            Expect.equal (isQuarantined follower) isKept "the old copy is kept only if its revision is unknown"
        })

let private largeValueTest (name: string) (damage: string -> unit) =
    onRealNodes $"a follower site gets a good copy after {name} blob file" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower(leader, named "shop")
            do! LargeValueTests.untilUpgraded follower.Data
            let! revision = leader.Put("key", LargeValueTests.large marker)
            do! follower.WaitForRevision revision
            do! restart [ fun node -> damage (Array.exactlyOne (files node "*.blob")) ] follower
            do! waitForMarker follower
            do! expectReplication leader follower
        })

let private flipMiddle (path: string) =
    let content = File.ReadAllBytes path
    File.WriteAllBytes(path, content |> Array.updateAt (content.Length / 2) (content[content.Length / 2] ^^^ 1uy))

let private repairFromPeerTest (name: string) damages =
    onRealNodes $"a node of three gets a good copy after {name}, while clients write" (fun fleet ->
        task {
            let! nodes = threeNodes fleet
            do! restart damages nodes[2]
            let repaired = waitForMarker nodes[2]

            while not repaired.IsCompleted do
                let! _ = statusOf (nodes.Head.Put("busy", "v"))
                ()

            do! repaired
            do! expectReplication nodes.Head nodes[2]
            do! nodes.Head.Run "table hash default" |> succeeds
        })

let private scrubTest (name: string) (position: string) =
    onRealNodes $"a scrub finds damage that nobody reads {name}, and a restart does not hide it" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! _ = fill node
            do! restart [ corruptMarker; scrubAt position ] node
            do! waitForStatus "table 'default' is damaged" node
            do! restart [ scrubAt $"{{\"finishedAt\":\"{now ():O}\"}}" ] node
            do! waitForStatus "table 'default' is damaged" node
            let! metrics = node.Metrics()
            Expect.isMatch metrics "regatta_tables_damaged.* 1" "the metric"
        })

let private onlyCopy =
    onRealNodes "a leader site without a good copy serves the rest, sends no damage, and names the best site" (fun fleet ->
        task {
            let! leader, _ = twoSites fleet
            do! restart [ corruptMarker ] leader
            do! leader.WaitForReady()
            let! backup = leader.Run $"""backup create {fleet.Path "backups"}"""
            Expect.isTrue (backup.Code <> 0 && backup.Errors.Contains "damaged") $"the backup is refused: {backup}"
            do! waitForStatus "nothing was discarded, and site shop has revision 4" leader
            do! leader.Run "kv get a" |> succeeds
        })

let private cutOff =
    onRealNodes
        "a follower site that is cut off serves the rest, counts the table as missing for a promotion, and repairs it later"
        (fun fleet ->
            task {
                let! leader, follower = twoSites fleet
                leader.Link.Close()
                do! restart [ corruptMarker; scrubNow ] follower
                do! waitForStatus "has not got a good copy yet" follower
                do! follower.Run "kv get a --consistency local" |> succeeds
                do! untilPrints "is damaged on this node" (fun () -> follower.Run "site promote --force --dry-run")
                leader.Reconnect()
                do! waitForMarker follower
            })

/// Gives the leader site another history after revision 4. The follower stops at revision 5.
let private diverge (leader: Node) (follower: Node) =
    task {
        do! leader.Stop()
        let restore = leader.ImageDisk()
        do! leader.Start()
        do! expectReplication leader follower
        do! follower.Stop()
        do! leader.Stop()
        restore ()
        do! leader.Start()
        do! runAll leader.Run [ "kv put other 1"; "kv put other 2" ]
    }

let private fencedRepairTest (name: string) damages =
    onRealNodes $"a repair after {name} does not take another history" (fun fleet ->
        task {
            let! leader, follower = twoSites fleet
            do! diverge leader follower
            do! restart damages follower
            do! untilPrints "its history does not contain revision 5" (fun () -> follower.Run "status -o json")
        })

/// Kills the follower while its last changes are only in its log.
let private afterCrash (name: string) (isRestored: bool) =
    onProcesses $"a repair after a crash {name}" (fun fleet ->
        task {
            let! leader, follower = twoSites fleet
            do! leader.Stop()
            let restore = leader.ImageDisk()
            do! leader.Start()
            do! runAll leader.Run [ "kv del a"; "kv del --prefix z --yes"; $"kv put key {marker}" ]
            do! expectReplication leader follower
            do! follower.Stop()

            if isRestored then
                do! leader.Stop()
                restore ()
                do! leader.Start()
                do! runAll leader.Run [ for value in 1..6 -> $"kv put other {value}" ]

            do! restart [ deleteFiles "CURRENT" ] follower
            do! if isRestored then waitForStatus "its history does not contain the last changes" follower else waitForMarker follower
        })

let private laggingSource =
    onRealNodes "a repair after damage at two nodes of three uses the third, although it lags" (fun fleet ->
        task {
            let! nodes = threeNodes fleet
            do! nodes[2].Stop()
            do! eventually "a put succeeds" (fun put -> put.Code = 0) (fun () -> nodes[0].Run "kv put last acknowledged")

            for node in nodes[..1] do
                do! untilPrints "acknowledged" (fun () -> node.Run "kv get last")

            for node in nodes[..1] do
                do! node.Stop()
                deleteFiles "CURRENT" node

            do! Fleet.Start nodes

            for node in nodes do
                do! untilPrints "acknowledged" (fun () -> node.Run "kv get last")
        })

let private loseDirectory (name: string) (node: Node) = Directory.Delete(Path.Combine(node.Data, name), true)

let private failedWrite =
    onProcesses "damage that fails a write stops the node once, and the next start repairs the table" (fun fleet ->
        task {
            let! leader, follower = twoSites fleet
            let! _ = follower.Process.Terminate testTimeout
            let! revision = leader.Put("key", marker)
            do! restart [ corruptMarker ] follower
            do! until "the node has stopped" (fun () -> Task.FromResult follower.Process.HasExited)
            do! follower.Start()
            do! follower.WaitForRevision revision
            do! waitForMarker follower
        })

let private loseCatalogue (node: Node) = filesOf "1" node "CURRENT" |> Array.exactlyOne |> File.Delete

let private afterHandover =
    onRealNodes "a repair after a handover fetches the catalogue from the new leader site" (fun fleet ->
        task {
            let! formerLeader, successor = twoSites fleet
            do! eventually "the site is promoted" (fun promotion -> promotion.Code = 0) (fun () -> successor.Run "site promote")
            do! expectReplication successor formerLeader
            do! restart [ loseCatalogue ] formerLeader
            do! waitForMarker formerLeader
        })

let private recentFence =
    onProcesses "a repair after a crash and the loss of the log keeps a fence that had just begun" (fun fleet ->
        task {
            let! leader, follower = twoSites fleet
            do! diverge leader follower

            for damages in [ []; [ loseDirectory "log" ] ] do
                do! restart damages follower
                do! untilPrints "fenced" (fun () -> follower.Run "table list")

            let! tables = follower.Run "table list"
            Expect.isMatch tables.Output @"fenced +5 " "the table keeps its revision"
            do! follower.Run "table adopt --yes default" |> succeeds
            do! waitForMarker follower
        })

let private recentHandover (name: string) damage =
    onProcesses $"a repair after a handover and a crash replaces the former leader site's {name}" (fun fleet ->
        task {
            let! formerLeader, successor = twoSites fleet
            do! eventually "the site is promoted" (fun promotion -> promotion.Code = 0) (fun () -> successor.Run "site promote")
            do! expectReplication successor formerLeader

            for group in [ "1"; "10001" ] do
                let state = Directory.GetDirectories(Path.Combine(formerLeader.Data, "tables", group)) |> Array.exactlyOne
                do! until $"group {group} is flushed" (fun () -> Task.FromResult(TableStore.ReadFlushed(state).Epoch.Number > 0L))

            do! restart [ damage ] formerLeader
            do! waitForMarker formerLeader
            do! expectReplication successor formerLeader
        })

/// Damages the table on all nodes of a follower site, and leaves them stopped.
let private damagedSite (fleet: Fleet) (damage: Node -> unit) =
    task {
        let! leader = fleet.Leader()
        let nodes = fleet.FollowerSite([ leader ], 3, [])
        do! Fleet.Start nodes
        let! revision = fill leader

        for node in nodes do
            do! node.WaitForRevision revision

        for node in nodes do
            do! node.Stop()
            damage node

        return leader, nodes
    }

let private allNodes =
    onRealNodes "a repair after a flipped bit on all nodes of a follower site uses the upstream" (fun fleet ->
        task {
            let! leader, nodes = damagedSite fleet corruptMarker
            let! _ = leader.Put("meanwhile", "v")
            nodes |> List.iter _.Launch()

            for node in nodes do
                do! waitForMarker node
                do! expectReplication leader node

            do! eventually "the hashes are equal" (fun hash -> hash.Code = 0) (fun () -> nodes.Head.Run "table hash default")
            Expect.isFalse (List.exists isQuarantined nodes) "something is in quarantine"
        })

let private allNodesClosed =
    onRealNodes "a repair after the loss of a file on all nodes of a follower site needs the operator, and status says how" (fun fleet ->
        task {
            let! _, nodes = damagedSite fleet (deleteFiles "CURRENT")
            nodes |> List.iter _.Launch()
            do! waitForStatus "start them with empty data directories" nodes.Head

            for node in nodes do
                do! node.Stop()
                Directory.Delete(node.Data, true)

            do! Fleet.Start nodes
            do! waitForMarker nodes.Head
        })

/// The backoff then keeps repairs from running. The node must be stopped.
let private delayRepairs (node: Node) =
    use directory = NodeDirectory.OpenStopped node.Data

    for _ in 1..9 do
        directory.Repairs.Record("a table", now ())

let private blockedRemoval (subject: string) (id: int) =
    onRealNodes $"the removal of {subject} names a table that is damaged on most nodes, in its plan and while it waits" (fun fleet ->
        task {
            let! nodes = threeNodes fleet
            let! healthy = nodes.Head.Run $"node remove {id} --dry-run" |> output
            Expect.isFalse (healthy.Contains "'default'") $"the plan at a healthy site: {healthy}"

            for node in nodes.Tail do
                do! node.Stop()
                deleteFiles "CURRENT" node
                delayRepairs node

            nodes.Tail |> List.iter _.Launch()

            for node in List.rev nodes do
                do! untilPrints "table 'default'" (fun () -> node.Run $"node remove {id} --dry-run")

            do! eventually "the dry run succeeds" (fun plan -> plan.Code = 0) (fun () -> nodes.Head.Run $"node remove {id} --dry-run")
            use errors = new OutputBuffer()
            use interrupt = new Threading.CancellationTokenSource()

            let removal =
                start [ "node"; "remove"; $"{id}"; "--yes"; "--endpoints"; nodes.Head.Endpoint ] Stream.Null errors interrupt.Token

            let namesTable (text: string) = Text.RegularExpressions.Regex.IsMatch(text, "progress: .*table 'default'")
            do! eventually "the progress names the table" namesTable (fun () -> Task.FromResult(errors.ToString()))
            interrupt.Cancel()
            do! removal :> Task
        })

let private leftover =
    onRealNodes "a repair's download is deleted once an ordinary snapshot has replaced the table" (fun fleet ->
        task {
            let! leader, follower = twoSites fleet
            let download = Path.Combine(follower.Data, "snapshots", "10001.repair")
            do! diverge leader follower
            delayRepairs follower
            do! restart [ corruptMarker; scrubNow ] follower
            do! waitForStatus "table 'default' is damaged" follower
            do! restart [ fun _ -> Directory.CreateDirectory download |> ignore ] follower
            do! untilPrints "fenced" (fun () -> follower.Run "table list")
            Expect.isTrue (Directory.Exists download) "the download stays while the table is damaged"
            do! follower.Run "table adopt --yes default" |> succeeds
            do! waitForMarker follower
            do! until "the download is gone" (fun () -> Task.FromResult(not (Directory.Exists download)))
        })

let private skippedFirstRevision =
    onlySimulated "a former leader site repairs a table whose first write has raced with a lease grant" (fun fleet ->
        task {
            let! former = fleet.Leader()
            let! next = fleet.Follower former
            // The grant finds an empty table, and proposes an empty first revision. The put is before that entry in the log.
            former.DelayCommits("default", TimeSpan.FromSeconds 1.)
            let putting = former.Run "kv put key first"
            do! sleep 200.
            do! former.Run "lease grant 1h" |> succeeds
            let! written = output putting
            Expect.equal written "revision 1" "the put"
            do! next.Run "site promote" |> succeeds

            former.DestroyTable "default"
            do! former.Stop()
            former.Launch()
            do! untilPrints "first" (fun () -> former.Run "kv get key")
        })

let private slower =
    [ repairFromUpstreamTest "the loss of its FLUSHED file" [ deleteFiles "FLUSHED" ] false
      repairFromUpstreamTest "the loss of all its files" [ deleteFiles "*" ] true
      repairFromUpstreamTest "the loss of a file of the catalogue" [ loseCatalogue ] false
      repairFromUpstreamTest "a flipped bit in the catalogue" [ flipBitIn "1" "format" ] false
      largeValueTest "a flipped bit in a" flipMiddle
      largeValueTest "the loss of a" File.Delete
      repairFromPeerTest "a flipped bit in the catalogue" [ flipBitIn "1" "format" ]
      repairFromPeerTest "a flipped bit" [ corruptMarker ]
      repairFromPeerTest "the loss of its directory" [ loseDirectory "tables/10001" ]
      repairFromUpstreamTest "the loss of its directory" [ loseDirectory "tables/10001" ] false
      repairFromPeerTest "the loss of its SST files" [ deleteFiles "*.sst" ]
      repairFromPeerTest "the loss of a file of the catalogue" [ loseCatalogue ]
      scrubTest "after a week" $"{{\"finishedAt\":\"{now().AddDays -7.1:O}\"}}"
      scrubTest "after the clock was years ahead" $"{{\"finishedAt\":\"{now().AddYears 3:O}\"}}"
      scrubTest "after an interruption" $"{{\"finishedAt\":\"{now ():O}\",\"group\":10001,\"file\":1}}"
      onlyCopy
      cutOff
      fencedRepairTest "a flipped bit" [ corruptMarker; scrubNow ]
      fencedRepairTest "the loss of a file" [ deleteFiles "CURRENT" ]
      afterCrash "takes the same history" false
      afterCrash "does not take another history" true
      laggingSource
      afterHandover
      recentFence
      recentHandover "log" (loseDirectory "log")
      recentHandover "catalogue" loseCatalogue
      allNodes
      allNodesClosed
      blockedRemoval "another node" 3
      blockedRemoval "the node that is asked" 1
      leftover
      repairFromUpstreamTest "the loss of its log and a table's file" [ loseDirectory "log"; deleteFiles "CURRENT" ] false
      failedWrite ]

let tests =
    testList
        "table repairs"
        ([ repairFromUpstreamTest "a flipped bit" [ corruptMarker ] false; skippedFirstRevision ] @ List.map Tier.medium slower)
