/// What people see of a release.
module Regatta.Scenario.Tests.Releases.OutputTests

open System
open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Sites

let private pipeline =
    simulated "--wait in a pipeline prints each change once, and names the release by its message and time" (fun fleet ->
        task {
            let rings = "[{ name: canary, sites: [lab], bake: 20s }, { name: world, bake: 20s }]"
            let! node = Canary.labWith fleet $"{{ rings: {rings}, thresholds: {{ min-readers: 0 }} }}"
            let file = fleet.Path "keys.yaml"
            File.WriteAllText(file, "pay: 200")
            let! printed = output (node.Run $"apply {file} --release --wait -y -m raise")
            let lines = printed.Split '\n'
            Expect.equal lines (Array.distinct lines) "no line is repeated"
            Expect.hasLength (lines |> Array.filter _.Contains("is baking in ring canary")) 1 printed
            let! status = node.Status()
            let started = DateTimeOffset.FromUnixTimeMilliseconds((Seq.last status.Releases).StartedMs).ToString("u").Substring(0, 16)
            let name = $"\"raise\" ({started} UTC, id {status.Stable})"
            Expect.contains lines $"Release {name} of table default is complete." "the outcome"
            let! log = output (node.Run "release log default")
            Expect.stringContains log name "the log"
        })

let private messages =
    simulated "regatta status and refusals show a release's message only to those who may read the table" (fun fleet ->
        task {
            let! node = StepTests.startStaged fleet
            do! node.Draft("a", "2")
            do! succeeds (node.Run "release start default -y -m secret")
            do! node.Pause()
            let! tokens = Canary.tokens node [ "owner", "read,release"; "deploy", "release"; "writer", "write" ]

            for identity, expected in [ "owner", (true, true); "deploy", (true, false); "writer", (false, false) ] do
                for command in [ "status"; "release approve default --from canary" ] do
                    let! result = node.Run $"{command} {tokens[identity]}"
                    let text = result.Output + result.Errors
                    Expect.equal (text.Contains " UTC", text.Contains "secret") expected $"the release and its message: {identity}: {text}"
        })

let tests = testList "output" [ pipeline; messages ] |> Tier.medium
