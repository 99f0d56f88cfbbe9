/// A node crashes after its catalogue has lost a table in a promotion, and before it has quarantined that table.
module Regatta.Scenario.Tests.DiscardedTableTests

open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.ArrivalTests
open Regatta.Testing.Sites

/// Starts the former leader site twice. In between, its disk is as after that crash.
let private expectListedAfterCrash (node: Node) =
    task {
        let table = Directory.GetDirectories(Path.Combine(node.Data, "tables")) |> Array.max |> DirectoryInfo
        // A file in the place of the table's directory stops the node before it moves anything.
        let obstacle = Path.Combine(Directory.CreateDirectory(Path.Combine(node.Data, "quarantine")).FullName, table.Name)
        File.WriteAllText(obstacle, "")
        node.Launch()
        do! until "the move has failed" (fun () -> Task.FromResult(node.Log.Contains "could not be moved to quarantine"))
        do! node.Stop()
        File.Delete obstacle
        (table.GetFiles("replaced.json", SearchOption.AllDirectories) |> Array.exactlyOne).Delete()
        do! node.Start()
        let! surplus = node.Run "site surplus --table lost" |> output
        Expect.stringContains surplus "precious" "the discarded writes"
    }

let private unknown =
    onRealNodes "site surplus lists a table that the new leader site never had" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! next = fleet.Follower leader
            do! leader.Run "status --wait 60s" |> succeeds
            leader.Link.Close()
            do! runAll leader.Run [ "table create lost"; "kv put a precious --table lost" ]
            do! leader.Stop()
            do! next.Run "site promote --force --yes" |> succeeds
            do! expectListedAfterCrash leader
        })

let private givenUp =
    onRealNodes "site surplus lists a table that the promotion gave up" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! next = fleet.Follower leader
            do! next.Stop()
            do! runAll leader.Run [ "table create lost"; $"kv put --table lost large {largeValue ()}"; "kv put a precious --table lost" ]
            blockLargeFrames leader
            next.Launch()
            do! untilPrints "has not been replicated" (fun () -> next.Run "kv get a --table lost --timeout 2s")
            do! leader.Stop()
            do! next.Run "site promote --force --yes --give-up-tables lost" |> succeeds
            do! expectListedAfterCrash leader
        })

let tests = testList "a crash before a quarantine" [ unknown; givenUp ]
