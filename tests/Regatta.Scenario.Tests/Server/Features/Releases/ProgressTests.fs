/// What metrics and `regatta status` say about releases.
module Regatta.Scenario.Tests.Releases.ProgressTests

open System
open Expecto
open Regatta.Protocol.Peer
open Regatta.Protocol.V1Ext
open Regatta.Server.Features.Releases.Steps
open Regatta.Testing
open Regatta.Testing.Sites

/// Some minutes after the latest step.
let private progress (decision: Decision) (lateRing: string option) (minutes: int) =
    decision.Log.Add(ReleaseEvent())
    ReleaseProgress(decision, Option.toObj lateRing, DateTimeOffset.UnixEpoch.AddMinutes(float minutes))

let private findings =
    let dueInAnHour phase = Decision(Phase = phase, DeadlineMs = 3_600_000L)

    [ "a release is not stuck before its deadline", dueInAnHour ReleasePhase.Baking, None, 59, "^$"
      "a release is stuck at its deadline", dueInAnHour ReleasePhase.Baking, None, 60, "missed its deadline"
      "a paused release is stuck at its deadline", dueInAnHour ReleasePhase.Paused, None, 60, "missed its deadline"
      "a table without a release is not stuck", Decision(), None, 600, "^$"
      "a ring that is being updated is not stuck", Decision(), Some "world", 1, "^$"
      "a ring that stays out of date is stuck", Decision(), Some "world", 11, "ring 'world' has not applied" ]
    |> List.map (fun (name, decision, late, minutes, pattern) ->
        testCase name (fun () ->
            match (progress decision late minutes).GetFinding() with
            | null -> Expect.isMatch "" pattern "no finding"
            | finding -> Expect.isMatch finding.Message pattern "the finding"))

let private abortNotice =
    testCase "an abort is reported for an hour" (fun () ->
        let decision = Decision()
        decision.Releases.Add(Release(State = Release.Types.State.Aborted))
        decision.Log.Add(ReleaseEvent(Kind = ReleaseEvent.Types.Kind.Aborted))
        Expect.equal [ for minutes in [ 59; 61 ] -> (progress decision None minutes).WasJustAborted ] [ true; false ] "reported")

let hasMetric (node: Node) (pattern: string) =
    task {
        let! text = node.Metrics()
        Expect.isMatch text $"(?m)^regatta_release_{pattern}" "the metrics"
    }

let private observed =
    simulated "metrics show an aborted and an interrupted release, and regatta status asks for a person" (fun fleet ->
        task {
            let! leader = StepTests.startStaged fleet
            let! node = fleet.Follower(leader, named "standby")
            do! node.Release("a", "2")
            do! hasMetric leader "rings.*default.*} 1"
            do! node.Abort()
            do! hasMetric leader "rings.*} 0"
            do! hasMetric leader "aborted.*} 1"
            do! node.ForceStartRelease()
            do! hasMetric leader "aborted.*} 0"
            do! hasMetric leader "blocked.*interrupted.*} 0"
            do! leader.Stop()
            do! succeeds (node.Run "site promote --force --yes")

            do!
                until "regatta status reports the release" (fun () ->
                    task {
                        let! status = node.Run "status -o simple"
                        return status.Output.Contains "was interrupted" && status.Output.Contains "regatta release status default"
                    })

            do! hasMetric node "blocked.*interrupted.*} 1"
        })

let tests = testList "progress" (findings @ [ abortNotice; Tier.medium observed ])
