/// Several runs of `apply --release --wait` at the same time.
module Regatta.Scenario.Tests.Releases.ConcurrentJobTests

open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.Releases.Canary
open Regatta.Testing
open Regatta.Testing.Sites

let private plan =
    "rings: [{ name: canary, sites: [lab], bake: 2s }, { name: world, bake: 1s }]\nthresholds: { min-readers: 0 }"

let private runJob (fleet: Fleet) (node: Node) (files: (string * string) list) (options: string) =
    node.Run $"apply {checkout fleet files} --release --wait --yes {options}"

let private otherKeys =
    simulated "jobs that start together and change different keys all release, also from a follower site" (fun fleet ->
        task {
            let! node = labWith fleet plan
            let! follower = fleet.Follower(node, named "us")
            do! follower.WaitForContent("default@draft", "pay=100")

            let jobs =
                [ for site, team in [ node, "a"; node, "b"; follower, "c"; follower, "d" ] do
                      runJob fleet site [ "x", "1" ] $"--prefix {team}/"
                      runJob fleet site [ team, "1" ] "" ]

            do! Task.WhenAll(List.map succeeds jobs)
            do! node.ExpectContent("default@world", "a=1 a/x=1 b=1 b/x=1 c=1 c/x=1 d=1 d/x=1 pay=100")
        })

let private sameKey =
    onlySimulated "of jobs that start together and change the same key one releases, and no other overwrites it" (fun fleet ->
        task {
            let! node = labWith fleet plan
            let! outcomes = Task.WhenAll [ for value in 0..3 -> runJob fleet node [ "pay", string value ] "" ]
            let winners, losers = List.ofArray outcomes |> List.indexed |> List.partition (fun (_, outcome) -> outcome.Code = 0)
            Expect.hasLength winners 1 $"%A{outcomes}"

            for _, outcome in losers do
                Expect.stringContains outcome.Errors "started after this command, and has changed pay" "the refusal"

            for table in [ "default@world"; "default@draft" ] do
                do! node.ExpectContent(table, $"pay={fst winners.Head}")
        })

let private leftover =
    simulated "a job gives up if someone's change stays in the draft" (fun fleet ->
        task {
            let! node = labWith fleet plan
            do! node.Draft("theirs", "1")
            do! runCiJob fleet node [ "pay", "200" ] |> expectExit 1 "other unreleased changes: theirs"
            do! node.ExpectContent("default@draft", "pay=100 theirs=1")
        })

let tests = testList "concurrent jobs" [ otherKeys; sameKey; leftover ] |> Tier.medium
