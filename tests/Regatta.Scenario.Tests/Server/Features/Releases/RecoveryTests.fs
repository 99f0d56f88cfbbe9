/// Backups, restores and promotions in the middle of a release.
module Regatta.Scenario.Tests.Releases.RecoveryTests

open System.Threading.Tasks
open Expecto
open Regatta.Protocol.V1Ext
open Regatta.Scenario.Tests.Inviting
open Regatta.Scenario.Tests.Releases.StepTests
open Regatta.Testing.Sites

let private inCanary, elsewhere = "a=2 kill/x=on", "a=1 kill/x=on"

/// A site with a hotfix, a release in its first ring, an unreleased key, and a backup of all that.
let private midRelease (fleet: Fleet) =
    task {
        let! node = startStaged fleet
        do! node.Release("a", "2")
        do! node.Hotfix("kill/x", "on")
        do! node.Draft("later", "1")
        do! succeeds (node.Run $"""backup create {fleet.Path "backups"}""")
        return node
    }

let private restore (fleet: Fleet) (node: Node) (options: string) =
    succeeds (node.Run $"""backup restore {fleet.Path "backups"} --yes {options}""")

let private waitForRings (node: Node) (canary: string) (world: string) =
    Task.WhenAll(node.WaitForContent("default@canary", canary), node.WaitForContent("default@world", world))

let private expectPhase (node: Node) (expected: ReleasePhase) =
    task {
        let! status = node.Status()
        Expect.equal status.Phase expected "the phase"
    }

let private expectAwaitsOperator (node: Node) =
    task {
        do! waitForRings node inCanary elsewhere
        do! node.ExpectContent("default@draft", inCanary + " later=1")
        do! expectPhase node ReleasePhase.Interrupted
        do! expectRefused "was interrupted" (node.Promote())
        do! expectRefused "release resume default" (node.StartRelease())

        do!
            node.Run "release start default --yes"
            |> expectFailure "it has stopped: continue it with `regatta release resume default"

        do! node.Resume()
        do! expectRings node inCanary elsewhere
        do! node.Complete()
        do! expectRings node inCanary inCanary
    }

/// A follower site that has all tables of `midRelease`.
let private successor (fleet: Fleet) (leader: Node) =
    task {
        let! next = fleet.Follower(leader, named "eu")
        do! waitForRings next inCanary elsewhere
        do! next.WaitForContent("default@draft", inCanary + " later=1")
        return next
    }

let private newSite =
    onRealNodes "a restore at a new site rebuilds the rings, and the release waits for a person" (fun fleet ->
        task {
            let! _ = midRelease fleet
            let! rebuilt = fleet.Leader(named "lab")
            do! restore fleet rebuilt "--replace"
            do! expectAwaitsOperator rebuilt
        })

let private sameSite =
    simulated "a restore over later releases brings back the state of the backup at every site" (fun fleet ->
        task {
            let! node = midRelease fleet
            let! follower = successor fleet node
            do! node.Complete()
            do! follower.WaitForContent("default", inCanary)
            do! restore fleet node "--replace"
            do! follower.WaitForContent("default", elsewhere)
            do! expectAwaitsOperator node
            do! follower.WaitForContent("default", inCanary)
        })

let private aborted =
    simulated "a restore does not bring back a release that the site has aborted since" (fun fleet ->
        task {
            let! node = midRelease fleet
            do! node.Abort()
            do! restore fleet node "--replace"
            do! expectRefused "no release in progress" (node.Resume())
            do! waitForRings node elsewhere elsewhere
        })

let private renamed =
    simulated "a staged table or a ring that is restored under another name is an ordinary table" (fun fleet ->
        task {
            let! node = midRelease fleet
            do! succeeds (node.Run $"""backup create {fleet.Path "backups"} --tables default@canary""")

            for table, name, content in [ "default", "stable", elsewhere; "default@canary", "early", inCanary ] do
                do! restore fleet node $"--tables {table} --as {name}"

                do! eventually $"{name} accepts writes" (fun put -> put.Code = 0) (fun () -> node.Run $"kv put z 1 --table {name}")

                do! node.ExpectContent(name, content + " z=1")

            do! expectPhase node ReleasePhase.Baking
        })

let private oldDraft =
    simulated "a draft that is restored from before a hotfix cannot undo it by accident" (fun fleet ->
        task {
            let! node = midRelease fleet
            do! node.Complete()
            do! node.Hotfix("kill/x", "urgent")
            do! restore fleet node "--replace --tables default@draft"
            do! node.Lift "kill/x"
            do! expectRefused "lost the hotfix of 'kill/x'" (node.StartRelease())
            do! node.Release("kill/x", "urgent")

            // The same if there was no draft at the time of the hotfix.
            let! rebuilt = fleet.Leader(named "lab")
            do! restore fleet rebuilt "--replace --tables default"
            do! rebuilt.Abort()
            do! rebuilt.Hotfix("kill/x", "urgent")
            do! restore fleet rebuilt "--tables default@draft"
            do! rebuilt.Lift "kill/x"
            do! rebuilt.Draft("a", "3")
            do! expectRefused "lost the hotfix of 'kill/x'" (rebuilt.StartRelease())
            do! rebuilt.Release("kill/x", "urgent")
        })

let private promotion (name: string) (isForced: bool) =
    simulated $"a {name} promotion keeps the release, which waits for a person" (fun fleet ->
        task {
            let! formerLeader = midRelease fleet
            let! next = successor fleet formerLeader
            if isForced then do! formerLeader.Stop()
            do! succeeds (next.Run(if isForced then "site promote --force --yes" else "site promote"))
            do! expectAwaitsOperator next
            if isForced then do! formerLeader.Start()
            do! waitForRings formerLeader inCanary inCanary
        })

let private lostSteps =
    simulated "a former leader site gives up the steps that a forced promotion has lost" (fun fleet ->
        task {
            let! formerLeader = midRelease fleet
            let! next = successor fleet formerLeader
            formerLeader.Link.Close()
            do! formerLeader.Complete()
            do! formerLeader.Release("a", "lost")
            do! formerLeader.Stop()
            do! succeeds (next.Run "site promote --force --yes")
            do! formerLeader.Start()
            do! waitForRings formerLeader inCanary elsewhere
            do! next.Abort()
            do! formerLeader.WaitForContent("default", elsewhere)
        })

let tests =
    testList "recovery" [ newSite; sameSite; aborted; renamed; oldDraft; promotion "forced" true; promotion "planned" false; lostSteps ]
