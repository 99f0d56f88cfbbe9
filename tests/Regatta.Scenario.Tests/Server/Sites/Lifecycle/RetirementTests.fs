/// Decision 0061: no node confirms anything in a table that was deleted or replaced.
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

/// `openCount`: how often nodes open a table before the command can do without them.
let private laggingNodeTest (operation: string) (command: string -> string) (openCount: int) =
    onlySimulated $"a node whose catalogue lags confirms no write or read in the former table after {operation}" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! nodes = siteWithBackup fleet location
            let mutable hasLagged = false

            // The command overtakes the other nodes only if it runs at the catalogue's Raft leader.
            for node in nodes do
                let logged = fleet.Log.Length
                let running = node.Run(command location)

                while Regex.Count(fleet.Log.Substring logged, "opened at revision") < openCount && not running.IsCompleted do
                    do! sleep 1.

                node.DelayCatalogue lag
                let elapsed = stopwatch ()
                do! succeeds running
                hasLagged <- hasLagged || elapsed () < lag / 2.
                let other = List.find ((<>) node) nodes
                do! sleep 500.
                let writing = other.Run "kv put b late"
                let! reads = Task.WhenAll(other.Run "kv get a --consistency global", other.Run "kv get a --max-staleness 400ms")
                Expect.all reads (fun read -> not (read.Output.Contains "former")) "reads after the command"
                let! write = writing
                let! retained = node.Run "kv get b --consistency global"
                Expect.isTrue (write.Code <> 0 || retained.Output.Contains "late") "an acknowledged write is kept"
                do! sleep lag.TotalMilliseconds
                do! runAll node.Run [ $"backup restore {location} --replace --yes"; "kv put a former" ]
                do! sleep lag.TotalMilliseconds

            Expect.isTrue hasLagged "a command ended while other nodes lagged"
        })

let private repairedTableTest (operation: string) (command: string -> string) (openCount: int) =
    onlySimulated $"a table that gets its majority back during {operation} confirms no write afterwards" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! nodes = siteWithBackup fleet location

            // The command overtakes the other nodes only if it runs at the catalogue's Raft leader.
            for node in nodes do
                let others = List.except [ node ] nodes

                for other in others do
                    other.Simulated.AreRepairsHeld <- true
                    other.DestroyTable "default"
                    do! sleep 3000.
                    other.Launch()
                    do! untilPrints "cannot be opened" (fun () -> other.Run "kv get a")

                let logged = fleet.Log.Length
                let running = node.Run $"{command location} --timeout 60s"

                while Regex.Count(fleet.Log.Substring logged, "opened at revision") < openCount && not running.IsCompleted do
                    do! sleep 1.

                node.DelayCommits("catalogue", lag * 10.)
                do! sleep 500.
                others |> List.iter (fun other -> other.Simulated.AreRepairsHeld <- false)
                do! sleep 2000.
                Expect.isFalse running.IsCompleted "the command has ended before the repair"
                node.DelayCatalogue(lag * 2.)
                // Another entry makes the catalogue commit again.
                do! node.Run "access token create any" |> succeeds
                do! succeeds running
                let! write = others.Head.Run "kv put b late"
                let! retained = node.Run "kv get b --consistency global"
                Expect.isTrue (write.Code <> 0 || retained.Output.Contains "late") "an acknowledged write is kept"
                do! sleep (lag * 10.).TotalMilliseconds
                do! node.Run $"backup restore {location} --replace --yes" |> succeeds
                do! sleep lag.TotalMilliseconds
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

let private damagedTableTest (count: int) (targetNode: int) =
    onRealNodes $"a table that is damaged at the first {count} of 3 nodes can be replaced at node {targetNode}" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! nodes = siteWithBackup fleet location

            for node in List.take count nodes do
                do! node.Stop()
                let files = Directory.GetFiles(node.Data, "FLUSHED", SearchOption.AllDirectories)
                File.WriteAllText(files |> Array.find (fun file -> Path.GetRelativePath(node.Data, file).Contains "1000"), "damaged")
                // A file in the place of the repair's directory keeps the table damaged.
                Directory.CreateDirectory(Path.Combine(node.Data, "snapshots")) |> ignore
                File.WriteAllText(Path.Combine(node.Data, "snapshots", "10001.repair"), "")
                node.Launch()
                do! untilPrints "cannot be opened" (fun () -> node.Run "kv get a")

            do! nodes[targetNode - 1].Run $"backup restore {location} --replace --yes" |> succeeds

            for node in nodes do
                do! untilPrints "saved" (fun () -> node.Run "kv get a")
        })

let tests =
    testList
        "retirement"
        [ laggingNodeTest "a deletion" (fun _ -> "table delete default --yes") 0
          laggingNodeTest "a restore" (fun location -> $"backup restore {location} --replace --yes") 3
          repairedTableTest "a deletion" (fun _ -> "table delete default --yes") 0
          repairedTableTest "a restore" (fun location -> $"backup restore {location} --replace --yes") 3
          overtaken
          imported
          Tier.medium abort
          Tier.medium draft
          Tier.medium (damagedTableTest 1 1)
          Tier.medium (damagedTableTest 2 3) ]
