/// A removed node stops, so it must report the outcome before that.
module Regatta.Scenario.Tests.NodeRemovalTests

open Expecto
open Regatta.Testing
open Regatta.Testing.Sites

let private itself =
    onRealNodes "a node that is asked to remove itself succeeds, and lists the remaining nodes" (fun fleet ->
        task {
            let site = fleet.Site("leader", 3, [ "--tables.names"; "default" ])

            for node in site do
                node.Launch()

            for node in site do
                do! node.WaitForReady()

            for node in site do
                do! node.Run "node remove 3 --dry-run" |> succeeds
                let! unknown = node.Run "node remove 4 --dry-run"
                Expect.stringContains unknown.Errors "its nodes are 1, 2, 3" "a dry run for an unknown node"

            for id in [ 1; 2 ] do
                let! listing = site[id - 1].Run $"node remove {id} --yes" |> output
                let listedIds = [ 1..3 ] |> List.filter (fun other -> listing.Contains $":{site[other - 1].Ports.Raft}")
                Expect.equal listedIds [ id + 1 .. 3 ] "the remaining nodes"

            do! site[2].Run "kv put a 1" |> succeeds
        })

let tests = testList "node removal" [ Tier.medium itself ]
