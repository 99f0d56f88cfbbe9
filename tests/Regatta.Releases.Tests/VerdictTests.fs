/// The rules of judging, without nodes or clocks. Times are in seconds.
module Regatta.Releases.Tests.VerdictTests

open System
open Expecto
open Regatta.Protocol.Peer
open Regatta.Protocol.V1Ext
open Regatta.Server.Releases.Feedback
open Regatta.Server.Releases.Judging

let private at (seconds: int) = TimeSpan.FromSeconds(float seconds)

/// Release 2 has reached this ring. Every ring bakes for a minute.
let private baking (ring: string) =
    let plan = planOf [ "canary", [ "lab" ]; "europe", [ "eu-*" ]; "world", [] ]
    let decision = Decision(Table = "t", Plan = plan, Phase = ReleasePhase.Baking, Stable = 1L, Release = 2L, Ring = ring)
    let current = plan.Rings |> Seq.findIndex (fun one -> one.Name = ring)

    for index, one in Seq.indexed plan.Rings do
        one.BakeMs <- 60_000UL
        decision.Rings.Add(RingTarget(Name = one.Name, Release = (if index <= current then 2L else 1L)))

    decision

let private report (name: string) (ring: string) (release: int64) (feedback: TableFeedback) =
    let site = SiteReport(Name = name, AgeMs = 0UL)
    feedback.Served <- ServedRelease(Table = "t", Source = $"t@{ring}", Release = release)
    site.Feedback.Add feedback
    site

let private lab = report "lab" "canary" 2L
let private healthy = lab (TableFeedback())
let private rejecting = lab (TableFeedback(Rejected = 1u, Rejection = "shop: no"))
let private aged (seconds: int) (site: SiteReport) = SiteReport(site, AgeMs = uint64 seconds * 1000UL)
let private europe (having: int) = [ for n in 1..10 -> report $"eu-{n}" "europe" (if n <= having then 2L else 1L) (TableFeedback()) ]
let private ofTen (gone: uint32) = WatcherCounts(Before = 10u, Gone = gone)

let private verdicts =
    let pass, fail, unknown = ReleaseVerdict.Pass, ReleaseVerdict.Fail, ReleaseVerdict.Unknown

    [ "a site that never reported", "canary", [], unknown
      "a silent site", "canary", [ aged 11 healthy ], unknown
      "a site that serves another ring's table", "canary", [ report "lab" "world" 2L (TableFeedback()) ], unknown
      "a pattern that matches no site", "europe", [ healthy ], unknown
      "a last ring without sites", "world", [ healthy ], pass
      "8 of 10 sites", "europe", europe 8, unknown
      "9 of 10 sites, after a silent ring", "europe", europe 9, pass
      "a rejection in an earlier ring", "europe", rejecting :: europe 10, fail
      "a rejection from a site that is now silent", "canary", [ aged 11 rejecting ], fail
      "a rejection of another release", "canary", [ report "lab" "canary" 1L (TableFeedback(Rejected = 1u)) ], unknown
      "2 of 10 watchers lost", "canary", [ lab (TableFeedback(Watchers = ofTen 2u)) ], pass
      "3 of 10 watchers lost", "canary", [ lab (TableFeedback(Watchers = ofTen 3u)) ], fail ]
    |> List.map (fun (name, ring, sites, expected) ->
        testCase $"the verdict on {name} is {expected}" (fun () ->
            Expect.equal (Verdicts.Of(baking ring, Array.ofList sites, [||], at 0, fun _ -> true).Verdict) expected "verdict"))

let private rollback =
    testCase "a failing check aborts a release, but only delays a rollback" (fun () ->
        for target, expected in [ 0L, ReleaseVerdict.Fail; 1L, ReleaseVerdict.Unknown ] do
            let decision = baking "canary"
            decision.Plan.Checks.Add(ReleaseCheck())
            decision.Releases.Add(Release(Id = 2L, RollbackTo = target))
            let failing = DatedEvidence(Evidence(Ring = "canary", Verdict = ReleaseVerdict.Fail), at 0)
            Expect.equal (Verdicts.Of(decision, [| healthy |], [| failing |], at 0, fun _ -> true).Verdict) expected "verdict")

/// Judges one report at a time, and commits the judgement as the controller does.
type private Controller(decision: Decision) =
    let mutable last: Bake | null = null

    member _.Sees(site: SiteReport, now: int, expected: BakeStep) =
        let found = Verdicts.Of(decision, [| site |], [||], at now, fun _ -> true)
        let bake = Bake.Next(last, decision, found, at now, DateTimeOffset.UnixEpoch + at now)
        if bake.Step <> BakeStep.None then decision.Judgement <- bake.Judgement
        last <- bake
        Expect.equal bake.Step expected $"the step at {now} s"

/// The canary has passed since time 0.
let private bake name (body: Decision -> Controller -> unit) =
    testCase name (fun () ->
        let decision = baking "canary"
        let controller = Controller decision
        controller.Sees(healthy, 0, BakeStep.Record)
        body decision controller)

let private restartsAt (start: int) (controller: Controller) =
    controller.Sees(healthy, start, BakeStep.Record)
    controller.Sees(healthy, start + 59, BakeStep.None)
    controller.Sees(healthy, start + 60, BakeStep.Pass)

let private bakes =
    [ bake "a ring passes only by a report that was made after its bake time" (fun _ controller ->
          controller.Sees(aged 2 healthy, 61, BakeStep.None)
          controller.Sees(aged 2 healthy, 62, BakeStep.Pass))
      bake "an unknown verdict restarts the bake" (fun _ controller ->
          controller.Sees(aged 11 healthy, 30, BakeStep.Record)
          restartsAt 40 controller)
      bake "a new controller restarts the bake" (fun decision _ -> restartsAt 70 (Controller decision))
      bake "a resume restarts the bake, even if the controller missed the pause" (fun decision controller ->
          decision.Judgement <- null
          restartsAt 70 controller)
      bake "a paused release does not pass, but a failure aborts it" (fun decision controller ->
          decision.Phase <- ReleasePhase.Paused
          controller.Sees(healthy, 70, BakeStep.None)
          controller.Sees(rejecting, 71, BakeStep.Abort))
      bake "watchers that just left, or a node that did not answer, delay the pass without a restart" (fun _ controller ->
          controller.Sees(lab (TableFeedback(Watchers = ofTen 0u, WatchersAtWorst = ofTen 3u)), 60, BakeStep.Record)
          controller.Sees(lab (TableFeedback(Watchers = ofTen 3u, IsPartial = true)), 61, BakeStep.None)
          controller.Sees(healthy, 62, BakeStep.Pass))
      bake "a change of detail is committed at most every five seconds" (fun _ controller ->
          controller.Sees(lab (TableFeedback(Accepted = 1u)), 4, BakeStep.None)
          controller.Sees(lab (TableFeedback(Accepted = 1u)), 5, BakeStep.Record)) ]

/// Connection a watches before the release, and may be away for 10 s. In a script, + opens a watch, - closes it, and ! has the server end it.
let private watchers =
    [ "crashes", "-a1", (1L, 1L)
      "has just left", "-a95", (0L, 1L)
      "closes one of two watches", "+a1 -a2", (0L, 0L)
      "is ended by the server", "!a1", (0L, 0L)
      "keeps reopening its watch on one connection", "-a1 +a2 -a30 +a31 -a98 +a99", (0L, 0L)
      "restarts and stays", "-a1 +b3", (0L, 0L)
      "is in a fast crash loop", "-a89 +b90 -b93 +c94 -c97 +d98", (1L, 1L)
      "is in a slow crash loop", "-a30 +b31 -b60 +c61", (1L, 1L)
      "stays while others come and go", "+b1 -b50 +c60 -c61", (0L, 0L) ]
    |> List.map (fun (name, script: string, (lost, atWorst)) ->
        testCase $"a watcher that {name} counts as {lost} lost, and {atWorst} at worst" (fun () ->
            let tally = WatcherTally()
            tally.Open("a", at 0)
            tally.Restart(at 10)

            for step in script.Split ' ' do
                let connection, time = step.Substring(1, 1), at (int (step.Substring 2))
                if step[0] = '+' then tally.Open(connection, time) else tally.Close(connection, (step[0] = '!'), time)

            let count worst = FeedbackSums.Lost(tally.Count(at 100, worst))
            Expect.equal (count false, count true) (lost, atWorst) "lost"))

let private applications =
    testCase "a flood of acceptances is bounded, and neither hides nor withdraws a rejection" (fun () ->
        let tally, feedback = ApplicationTally(), TableFeedback()

        for n in 1..20_000 do
            tally.Add(AcknowledgeRequest(Application = string n))

        tally.Add(AcknowledgeRequest(Application = "1", Rejected = true, Reason = "two\nlines"))
        tally.Add(AcknowledgeRequest(Application = "1"))
        tally.Describe feedback
        Expect.equal feedback (TableFeedback(Accepted = 9_999u, Rejected = 1u, Rejection = "1: two lines")) "feedback")

let tests = testList "verdicts" (verdicts @ bakes @ watchers @ [ rollback; applications ])
