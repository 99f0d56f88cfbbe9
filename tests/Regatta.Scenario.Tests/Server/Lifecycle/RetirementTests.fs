/// See docs/design/consensus.md#deleting-or-replacing-a-table: no node confirms anything in a table that was deleted or replaced.
module Regatta.Scenario.Tests.RetirementTests

open System
open System.IO
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Sites

let private lag = TimeSpan.FromSeconds 2.

let private siteWithBackup (fleet: Fleet) (location: string) =
    task {
        let nodes = fleet.LeaderSite(3, [])
        do! Fleet.Start nodes
        do! runAll nodes.Head.Run [ "kv put a saved"; $"backup create {location}"; "kv put a former" ]
        return nodes
    }

/// The command overtakes the other nodes only if it runs at the catalogue's Raft leader.
/// `openCount`: how often nodes open a table before the command can do without them.
let private startAtLeader (fleet: Fleet) (nodes: Node list) (command: string) (openCount: int) =
    task {
        let node, logged = nodes |> List.find _.Simulated.LeadsCatalogue, fleet.Log.Length
        let running = node.Run $"{command} --timeout 60s"

        while Regex.Count(fleet.Log.Substring logged, "opened at revision") < openCount && not running.IsCompleted do
            do! sleep 1.

        return node, running
    }

/// Lets the command end while the other nodes' catalogues lag, and then uses the former table at one of them.
let private expectFenced (nodes: Node list) (node: Node) (finish: unit -> Task) =
    task {
        let other = List.find ((<>) node) nodes
        node.DelayCatalogue lag
        let elapsed = stopwatch ()
        do! finish ()
        Expect.isLessThan (elapsed ()) (lag / 2.) "the command ended while other nodes lagged"
        do! sleep 500.
        let writing = other.Run "kv put b late"
        let! reads = Task.WhenAll(other.Run "kv get a --consistency global", other.Run "kv get a --max-staleness 400ms")
        Expect.all reads (fun read -> not (read.Output.Contains "former")) "reads after the command"
        let! write = writing
        let! retained = node.Run "kv get b --consistency global"
        Expect.isTrue (write.Code <> 0 || retained.Output.Contains "late") "an acknowledged write is kept"
    }

let private laggingNodeTest (operation: string) (command: string -> string) (openCount: int) =
    onlySimulated $"a node whose catalogue lags confirms no write or read in the former table after {operation}" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! nodes = siteWithBackup fleet location
            let! node, running = startAtLeader fleet nodes (command location) openCount
            do! expectFenced nodes node (fun () -> succeeds running)
        })

let private damageAllButFirst (nodes: Node list) =
    task {
        for node in nodes.Tail do
            node.Simulated.AreRepairsHeld <- true
            node.DestroyTable "default"
            do! sleep 3000.
            node.Launch()
            do! untilPrints "cannot be opened" (fun () -> node.Run "kv get a")
    }

/// Has the damaged table marked in the catalogue by a deletion that is refused.
let private damageAndMark (nodes: Node list) =
    task {
        do! damageAllButFirst nodes
        do! nodes.Head.Stop()
        let! refused = nodes[1].Run "table delete default --yes --timeout 60s"
        Expect.stringContains refused.Errors "too few nodes answered" "a deletion without the node that has the last copy"
        nodes.Head.Launch()
        do! untilPrints "default" (fun () -> nodes.Head.Run "table list")
    }

let private repair (nodes: Node list) =
    task {
        for node in nodes do
            node.Simulated.AreRepairsHeld <- false

        for node in nodes do
            do! untilPrints "former" (fun () -> node.Run "kv get a --consistency global")
    }

let private repairedTableTest (operation: string) (command: string -> string) (openCount: int) =
    onlySimulated $"a table that gets its majority back during {operation} confirms no write or read afterwards" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! nodes = siteWithBackup fleet location
            do! damageAndMark nodes
            let! node, running = startAtLeader fleet nodes (command location) openCount
            node.DelayCommits("catalogue", lag * 10.)
            do! sleep 500.
            // Otherwise this node would still mark the log, as soon as the table has a Raft leader.
            do! nodes.Head.Stop()
            nodes.Head.Launch()
            do! repair nodes
            Expect.isFalse running.IsCompleted "the command has ended before the repair"
            // Another entry makes the catalogue commit again.
            do! expectFenced nodes node (fun () -> Task.WhenAll(succeeds (node.Run "access token create any"), succeeds running))
        })

let private afterRepair =
    onlySimulated "a table that was repaired after a refused deletion can be deleted while a node is down" (fun fleet ->
        task {
            let! nodes = siteWithBackup fleet (fleet.Path "backups")
            do! damageAndMark nodes
            do! repair nodes
            do! nodes.Head.Stop()
            do! untilPrints "former" (fun () -> nodes[1].Run "kv get a --consistency global")
            do! nodes[1].Run "table delete default --yes" |> succeeds
        })

let private dryRuns =
    onlySimulated "a dry run refuses to delete or replace a damaged table only while a node is down, and marks nothing" (fun fleet ->
        task {
            let location, input = fleet.Path "backups", fleet.Path "input"
            File.WriteAllText(input, """{"key":"a","value":"imported"}""")
            let! nodes = siteWithBackup fleet location

            let dryRuns =
                [ "table delete default"; $"backup restore {location} --replace"; $"import {input} --replace --max-delete-percent 100" ]
                |> List.map (fun command -> $"{command} --dry-run --timeout 60s")

            do! runAll nodes[1].Run dryRuns
            do! damageAllButFirst nodes
            do! runAll nodes[1].Run dryRuns
            do! nodes.Head.Stop()

            for line in dryRuns do
                let! refused = nodes[1].Run line
                Expect.stringContains refused.Errors "too few nodes answered" line

            nodes.Head.Launch()
            do! repair nodes
            // A call to a marked table would wait for the catalogue.
            nodes.Head.BlockBarriers("catalogue", lag * 100.)

            for node in nodes do
                do! node.Run "kv put a kept" |> succeeds
        })

let private markAtFollowerSite =
    onlySimulated "a table that is marked in the catalogue works at a follower site, which can take over and delete it" (fun fleet ->
        task {
            let! nodes = siteWithBackup fleet (fleet.Path "backups")
            let follower = fleet.FollowerSite(nodes, 1, []).Head
            do! follower.Start()
            do! damageAndMark nodes
            do! repair nodes
            do! follower.Stop()
            do! follower.Start()
            do! runAll follower.Run [ "kv put a forwarded"; "site promote"; "kv put a promoted" ]
            do! untilPrints "promoted" (fun () -> nodes.Head.Run "kv get a")
            do! follower.Run "table delete default --yes" |> succeeds

            do!
                eventually "the deletion arrives" (fun read -> read.Errors.Contains "table not found") (fun () ->
                    nodes.Head.Run "kv get a")
        })

let private overtaken =
    onlySimulated "a session's write is refused if its table is created again while the write waits" (fun fleet ->
        task {
            let nodes = fleet.LeaderSite(3, [])
            do! Fleet.Start nodes

            // The write waits only at a node that is not the catalogue's Raft leader.
            for index, node in List.indexed nodes do
                let session = fleet.Path $"session{index}"
                let put = $"kv put a 1 -t t{index} --session {session}"
                do! runAll node.Run [ $"table create t{index}"; put; $"table delete t{index} --yes" ]
                node.DelayCatalogue lag
                let creating = node.Run $"table create t{index}"
                do! sleep 500.
                let! write = node.Run put
                Expect.stringContains write.Errors "deleted and created again" "the write"
                do! succeeds creating
                do! sleep lag.TotalMilliseconds
        })

let private writePlan (fleet: Fleet) =
    let plan = fleet.Path "plan.yaml"
    File.WriteAllText(plan, "rings: [{ name: canary, sites: [default], bake: 1m }, { name: world, bake: 1m }]")
    plan

let private abort =
    onlySimulated "an abort that a restore overtakes is not acknowledged" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let location = fleet.Path "backups"
            do! runAll node.Run [ $"release init default --plan {writePlan fleet}"; "kv put a bad -t default@draft" ]
            do! runAll node.Run [ "release start default --yes"; $"backup create {location}" ]
            List.iter (fun ring -> node.DelayCommits($"default@{ring}", lag)) [ "canary"; "world" ]
            let aborting = node.Run "release abort default"
            do! fleet.WaitForLog "Aborted"
            do! node.Run $"backup restore {location} --replace --yes" |> succeeds
            let! outcome = aborting
            Expect.stringContains outcome.Errors "could not confirm that the command took effect" "the abort"
        })

let private draft =
    simulated "release remove keeps every acknowledged write to the draft" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let plan = writePlan fleet

            for delay in 0..2..30 do
                do! runAll node.Run [ $"table create t{delay}"; $"release init t{delay} --plan {plan}" ]
                let removing = node.Run $"release remove t{delay} --yes"
                do! sleep (float delay)
                let! write = node.Run $"kv put a precious -t t{delay}@draft"
                let! removal = removing
                let! read = node.Run $"kv get a -t t{delay}@draft"
                Expect.isTrue (write.Code <> 0 || (removal.Code <> 0 && read.Code = 0)) $"a write after {delay} ms is kept and reported"
        })

let private imported =
    onlySimulated "a write that completes after an import has retired its empty table is not acknowledged" (fun fleet ->
        task {
            let! node = fleet.Leader()
            node.DelayCommits("default", lag)
            let writing = node.Run "kv put a late"
            do! sleep 200.
            use load = Regatta.Protocol.V1Ext.Import.ImportClient(node.V1).Load(withTestTimeout ())
            do! load.RequestStream.WriteAsync(Regatta.Protocol.V1Ext.ImportLoadRequest(Table = "default", Source = "etcd", Revision = 1L))
            let! write = writing
            Expect.stringContains write.Errors "is being replaced" "the write"

            // This write came just early enough to stop the import.
            do!
                load.ResponseStream.MoveNext Threading.CancellationToken.None
                |> expectStatus Grpc.Core.StatusCode.AlreadyExists "the import"

            do! node.Run "kv put b later" |> succeeds
        })

let private damage (node: Node) =
    task {
        do! node.Stop()
        let files = Directory.GetFiles(node.Data, "FLUSHED", SearchOption.AllDirectories)
        File.WriteAllText(files |> Array.find (fun file -> Path.GetRelativePath(node.Data, file).Contains "10001"), "damaged")
        // A file in the place of the repair's directory keeps the table damaged.
        Directory.CreateDirectory(Path.Combine(node.Data, "snapshots")) |> ignore
        File.WriteAllText(Path.Combine(node.Data, "snapshots", "10001.repair"), "")
        node.Launch()
        do! untilPrints "cannot be opened" (fun () -> node.Run "kv get a")
    }

let private expectRestores (nodes: Node list) (target: Node) (location: string) =
    task {
        do! target.Run $"backup restore {location} --replace --yes" |> succeeds

        for node in nodes do
            do! untilPrints "saved" (fun () -> node.Run "kv get a")
    }

let private damagedTableTest (count: int) (targetNode: int) =
    onRealNodes $"a table that is damaged at the first {count} of 3 nodes can be replaced at node {targetNode}" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! nodes = siteWithBackup fleet location

            for node in List.take count nodes do
                do! damage node

            do! expectRestores nodes nodes[targetNode - 1] location
        })

let private untilExits code (node: Node) (line: string) = eventually line (fun result -> result.Code = code) (fun () -> node.Run line)

/// The last node cannot finish its start, because `default` has no majority. It becomes the Raft leader of `other`.
let private electStartingNode (nodes: Node list) =
    task {
        do! damage nodes[0]
        do! damage nodes[1]
        do! nodes[2].Stop()
        Directory.Delete(nodes[2].Data, recursive = true)
        nodes[2].Launch()
        do! untilExits 0 nodes[0] "table move-leader other --to 3"
    }

let private emptyDisk =
    onRealNodes "a node with an empty disk that waits for a damaged table holds up neither other tables nor the restore" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! nodes = siteWithBackup fleet location
            do! nodes[0].Run "table create other" |> succeeds
            do! electStartingNode nodes
            // Only a Raft leader that has started expires leases.
            do! untilExits 0 nodes[0] "kv put leased 1 -t other --ttl 2s"
            do! untilExits Regatta.Cli.Running.ExitCode.NotFound nodes[0] "kv get leased -t other"
            do! expectRestores nodes nodes[0] location
        })

let private emptyDiskAtFollowerSite =
    onRealNodes "a node with an empty disk that waits for a damaged table does not keep a follower site from replicating" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! runAll leader.Run [ "kv put a saved"; "table create other" ]
            let nodes = fleet.FollowerSite([ leader ], 3, [])
            do! Fleet.Start nodes
            do! electStartingNode nodes
            do! runAll leader.Run [ "kv put b pulled -t other"; "table create third" ]
            do! untilPrints "pulled" (fun () -> nodes[0].Run "kv get b -t other")
            do! untilPrints "third" (fun () -> nodes[0].Run "table list")
        })

let tests =
    testList
        "retirement"
        [ for test in [ laggingNodeTest; repairedTableTest ] do
              test "a deletion" (fun _ -> "table delete default --yes") 0
              test "a restore" (fun location -> $"backup restore {location} --replace --yes") 3
          afterRepair
          dryRuns
          markAtFollowerSite
          overtaken
          imported
          Tier.medium abort
          Tier.medium draft
          Tier.medium (damagedTableTest 1 1)
          Tier.medium (damagedTableTest 2 3)
          Tier.medium emptyDisk
          Tier.medium emptyDiskAtFollowerSite ]
