/// Going back always works.
module Regatta.Scenario.Tests.Releases.RollbackTests

open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.Releases.Canary
open Regatta.Testing
open Regatta.Testing.Sites

let private rollBack (node: Node) (options: string) = node.Run $"release rollback default --yes {options}"

let private twice =
    simulated "a rollback replaces a release in progress, and no repetition or restore brings the bad release back" (fun fleet ->
        task {
            let! node = StepTests.startStaged fleet

            for value in [ "2"; "bad" ] do
                do! node.Release("a", value)
                do! node.Complete()

            let! bad = node.Status()
            let backups = fleet.Path "backups"
            do! succeeds (node.Run $"backup create {backups}")
            do! node.Release("b", "1")
            do! rollBack node "-m outage" |> expectExit 0 "this aborts release"
            do! node.Pause()
            do! StepTests.expectRings node "a=2" "a=bad"
            do! expectRefused "is a rollback" (node.Abort())
            do! succeeds (rollBack node "--now")
            do! StepTests.expectRings node "a=2" "a=2"
            do! node |> waitForStatus "default is complete"
            do! rollBack node "--now" |> expectExit 0 "nothing to roll back"
            do! rollBack node $"--to {bad.Stable}" |> expectExit 1 "was itself rolled back"
            do! node.Run $"backup restore {backups} --replace --yes" |> expectExit 1 $"would bring back release from .*id {bad.Stable}"
            do! StepTests.expectRings node "a=2" "a=2"
            do! expectRefused "was rolled back: outage" (node.StartRelease())
        })

/// The canary runs `sync` with this hook, and has accepted pay=bad, which is now in all rings. Then the file `later` appears.
let private afterBadRelease name (hook: string) (body: Node -> Task<unit>) =
    onRealNodes name (fun fleet ->
        task {
            Needs.unix "regatta sync"
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world, approve: true }]"
            use _app = sync fleet node hook []
            do! node.Release("pay", "bad")
            do! node |> waitForStatus "1 accepted"
            do! succeeds (node.Run "release approve default")
            do! node.Promote()
            do! node |> waitForStatus "default is complete"
            File.WriteAllText(fleet.Path "later", "")
            do! succeeds (rollBack node "")
            do! body node
            do! node |> waitForStatus "default is complete"
            do! StepTests.expectRings node "pay=100" "pay=100"
        })

let private serviceDown =
    afterBadRelease "a service that is down neither holds nor undoes a rollback" "test ! -e later" (fun node ->
        task { do! node.WaitForContent("default@world", "pay=100") })

let private held =
    afterBadRelease
        "an application that was well holds a rollback by rejecting it, until --now"
        "test ! -e later || grep -q bad app/pay"
        (fun node ->
            task {
                do! node |> waitForStatus "is held in ring canary.*1 rejected.*rollback default --now"
                do! StepTests.expectRings node "pay=100" "pay=bad"
                do! succeeds (rollBack node "--now")
            })

let private killSwitch =
    simulated "no CI run switches a kill switch off until the hotfix is lifted" (fun fleet ->
        task {
            let! node =
                labWith fleet "{ rings: [{ name: a, sites: [lab] }, { name: b }], thresholds: { min-readers: 0 }, hotfix-keys: [kill] }"

            let commit = [ "kill", "off"; "pay", "200" ]
            do! node.Hotfix("kill", "on")
            do! runCiJob fleet node commit |> expectExit 0 "leaving out 'kill'"
            do! runCiJob fleet node commit |> expectExit 0 "(?s)the hotfix of kill stays.*nothing to release"
            do! node.Run "release hotfix default pay --lift" |> expectExit 1 "has no hotfix, so nothing was lifted"
            do! succeeds (node.Run "release hotfix default kill --lift")
            do! node.ExpectContent("default", "kill=on pay=200")
            do! succeeds (runCiJob fleet node commit)
            do! node.ExpectContent("default", "kill=off pay=200")
        })

let tests = testList "rollback" [ twice; serviceDown; held; killSwitch ] |> Tier.medium
