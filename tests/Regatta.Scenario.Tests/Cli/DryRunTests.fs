/// A dry run refuses what the real run refuses, and changes nothing.
module Regatta.Scenario.Tests.DryRunTests

open System.IO
open Expecto
open Regatta.Cli.Running
open Regatta.Scenario.Tests.Releases
open Regatta.Testing
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Sites

let private expectBothRefuse (node: Node) (cases: (string * string) list) =
    task {
        for command, reason in cases do
            for line in [ $"{command} --dry-run"; $"{command} --yes" ] do
                let! outcome = node.Run line
                Expect.equal outcome.Code ExitCode.Failed $"{line}: {outcome.Errors}"
                Expect.stringContains outcome.Errors reason line
    }

/// Arguments that import 1,000 bytes for each key.
let private importOf (fleet: Fleet) (keys: string list) =
    let file, value = fleet.Path $"input-{keys.Length}", String.replicate 1000 "x"
    File.WriteAllLines(file, [ for key in keys -> $$"""{"key":"{{key}}","value":"{{value}}"}""" ])
    $"import {file} --prune --max-delete-percent 100"

/// The table `default` is staged, and has one release and a changed draft. The table `plain` has two revisions.
let private prepare (fleet: Fleet) (leader: Node) =
    task {
        do! Canary.init fleet leader "rings: [{ name: first, sites: [home], bake: 1d }, { name: world, bake: 1d }]"

        do!
            runAll
                leader.Run
                [ "kv put a 1 -t default@draft"; "release start default --yes"; "release promote default"; "release promote default" ]

        do! runAll leader.Run [ "kv put a 2 -t default@draft"; "table create plain"; "kv put a long -t plain"; "kv put a 2 -t plain" ]
        do! leader.Run $"""backup create {fleet.Path "backups"}""" |> succeeds
    }

let private forwardedChanges (fleet: Fleet) =
    [ "kv del a -t plain"
      "kv del a z -t plain"
      importOf fleet [ "b" ] + " -t plain"
      "table delete plain"
      "release rollback default"
      "release remove default --discard-draft" ]

let private leaderSiteChanges =
    [ "table revert plain --to 1"; "limit set table-size plain 1MiB"; "limit set write-rate app 1/s" ]

let private expectNoChange (fleet: Fleet) (leader: Node) (followers: Node list) =
    task {
        let state () =
            [ "table log plain"; "limit list"; "release log default"; "kv get a -t default@draft" ]
            |> List.map (leader.Run >> output)
            |> System.Threading.Tasks.Task.WhenAll

        do! prepare fleet leader
        let! before = state ()

        for node in leader :: followers do
            do! untilPrints "2" (fun () -> node.Run "kv get a -t plain")

            for command in forwardedChanges fleet @ (if node = leader then leaderSiteChanges else []) do
                let! outcome = node.Run $"{command} --dry-run"
                Expect.equal outcome.Code ExitCode.Ok $"{command}: {outcome.Errors}"
                Expect.isFalse (outcome.Errors.Contains "not all checks were made") $"{command}: {outcome.Errors}"

        do! leader.Run $"""backup restore {fleet.Path "backups"} --tables plain --replace --dry-run""" |> succeeds
        let! after = state ()
        Expect.equal after before "the tables, limits and releases"
    }

let private passes =
    contract "that pass change nothing, at the leader site, at a follower site and through a relay" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "home")
            let! relay = Trees.startFollowerOf fleet "relay" [ leader ] []
            let! shop = Trees.startFollowerOf fleet "shop" [ relay ] (Trees.withoutRouteTo [ leader ])
            do! expectNoChange fleet leader [ relay; shop ]
        })

let private refusals =
    simulated "refuse what the state of a table or the role of a site forbids" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "home")
            do! prepare fleet leader
            let! follower = fleet.Follower(leader, named "shop")
            let restore = $"""backup restore {fleet.Path "backups"} --tables plain --as"""
            do! leader.Run "limit set table-size plain 35B" |> succeeds

            for node in [ leader; follower ] do
                do! expectBothRefuse node [ "kv del a", "uses staged releases"; "release remove default", "has unreleased changes" ]

            do!
                expectBothRefuse
                    follower
                    [ "table adopt plain", "not fenced"
                      "table revert plain --to 1", "only at the leader site"
                      "limit set write-rate app 1/s", "only at the leader site"
                      $"{restore} copy", "not the leader site"
                      "site promote --force --skip-sites hmoe", "'hmoe', which this site does not know" ]

            do!
                expectBothRefuse
                    leader
                    [ "table adopt plain", "only at a follower site"
                      "table revert plain --to 1", "does not fit into the quota"
                      "table revert default --like plain", "uses staged releases"
                      "limit set table-size typo 1MiB", "table not found: 'typo'"
                      "limit set write-rate group:all 1/s", "cannot apply to a group"
                      $"{restore} a/b", "table name must be" ]

            for file in Directory.GetFiles(fleet.Path "backups/files") do
                File.WriteAllBytes(file, File.ReadAllBytes file |> Array.map (~~~))

            do! expectBothRefuse leader [ $"{restore} copy", "damaged" ]
        })

let private rights =
    simulated "refuse a caller who may only read" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "home")
            do! prepare fleet leader
            let! root = leader.Run "access token create root" |> output
            let asRoot (line: string) = leader.Run $"{line} --token={root}"
            do! runAll asRoot [ "access grant root * admin"; "access grant guest * read" ]
            let! guest = asRoot "access token create guest" |> output
            let others = [ "node remove 1"; "table adopt plain"; $"""backup restore {fleet.Path "backups"} --tables plain --as copy""" ]
            let commands = forwardedChanges fleet @ leaderSiteChanges @ others
            do! expectBothRefuse leader [ for command in commands -> $"{command} --token={guest}", "'guest'" ]
        })

let private partialRights =
    simulated "refuse an import, before its first write, if the caller may not change one of its keys" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "home")
            let! follower = fleet.Follower(leader, named "shop")
            do! leader.Run "kv put z 1" |> succeeds
            let! root = leader.Run "access token create root" |> output
            let asRoot (line: string) = leader.Run $"{line} --token={root}"
            do! runAll asRoot [ "access grant root * admin"; "access grant team * read"; "access grant team default write --prefix a" ]
            let! team = asRoot "access token create team" |> output
            do! untilPrints "1" (fun () -> follower.Run $"kv get z --token={team}")

            for node in [ leader; follower ] do
                for keys, reason in [ [ "a" ], "cannot delete key z"; [ "a"; "b"; "z" ], "line 2" ] do
                    do! expectBothRefuse node [ $"{importOf fleet keys} --token={team}", reason ]
                    let! stored = asRoot "kv get a"
                    Expect.equal stored.Code ExitCode.NotFound "the key that the caller may write"

            do! asRoot $"""{importOf fleet [ "z" ]} --yes""" |> succeeds
            do! follower.Run $"""{importOf fleet [ "a"; "z" ]} --yes --token={team}""" |> succeeds
        })

let private space =
    onlySimulated "refuse an import whose batches together exceed the quota, and one that meets a full disk" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let import = importOf fleet [ for key in 1000..2999 -> string key ]
            let bytes = 2000 * (32 + 4 + 1000)
            do! runAll leader.Run [ $"limit set table-size default {bytes}B"; $"{import} --dry-run" ]
            do! leader.Run $"limit set table-size default {bytes - 1}B" |> succeeds
            do! expectBothRefuse leader [ import, "the import does not fit into the quota" ]
            do! leader.Run "limit set table-size default unlimited" |> succeeds
            leader.SetDiskSpace DiskSpace.Full
            do! expectBothRefuse leader [ import, "disk" ]
        })

let tests = testList "dry runs" (List.map Tier.medium [ passes; refusals; rights; partialRights; space ])
