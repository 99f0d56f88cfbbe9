/// Approving, skipping a bake and overriding a guard are different acts.
module Regatta.Scenario.Tests.Releases.TeamTests

open Expecto
open Regatta.Scenario.Tests.Releases.Canary
open Regatta.Testing
open Regatta.Testing.Sites

let private rings = "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world, bake: 1h, approve: true }]\n"

let private apart =
    simulated "an approval does not end a bake, and a promotion does not approve" (fun fleet ->
        task {
            let! node = labWith fleet (rings + "thresholds: { min-readers: 0 }")
            do! node.Release("pay", "200")
            do! succeeds (node.Run "release approve default")
            do! node |> waitForStatus "is baking in ring canary.*waives it"
            do! StepTests.expectRings node "pay=200" "pay=100"
            do! node.Abort()
            do! node.Release("pay", "300")
            do! node.Promote()
            do! expectRefused "needs approval" (node.Promote())
            do! StepTests.expectRings node "pay=300" "pay=100"
            do! succeeds (node.Run "release approve default")
            do! node.WaitForContent("default@world", "pay=300")
        })

let private secondPerson =
    simulated "with second-person, the author alone cannot override a guard, skip a bake or approve, but can roll back" (fun fleet ->
        task {
            let! node = labWith fleet rings
            let plan = planFile fleet (rings + "second-person: true\nguards: { max-deleted: 0% }")
            do! node.Run $"release init default --plan {plan}" |> expectExit 1 "set up access rules"
            let! token = tokens node [ "alice", "read,write,release"; "bob", "read,release" ]
            let run (identity: string) (line: string) = node.Run $"{line} {token[identity]}"
            do! succeeds (run "root" $"release init default --plan {plan}")
            do! succeeds (run "alice" "kv del -t default@draft pay")
            do! run "alice" "release start default --override-guards --yes" |> expectExit 0 "second person's approval"
            do! run "alice" "kv get pay" |> expectExit 0 "100"

            let onlyBob (step: string) =
                task {
                    do! run "alice" $"release {step} default" |> expectExit 1 "ask someone else"
                    do! succeeds (run "bob" $"release {step} default")
                }

            do! onlyBob "approve"
            do! run "bob" "release approve default" |> expectExit 1 "to approve the next ring too, add --from canary"

            for step in [ "approve --from canary"; "promote"; "promote" ] do
                do! onlyBob step

            do! run "alice" "kv get -t default@world pay" |> expectExit 3 ""
            do! succeeds (run "alice" "release rollback default --now --yes")
            do! run "alice" "kv get -t default@world pay" |> expectExit 0 "100"
        })

let tests = testList "team" [ apart; secondPerson ] |> Tier.medium
