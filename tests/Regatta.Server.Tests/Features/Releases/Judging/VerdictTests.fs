/// The rules of judging, without nodes or clocks. Times are in seconds.
module Regatta.Server.Tests.VerdictTests

open System
open System.Threading
open Expecto
open Google.Protobuf
open Regatta.Protocol.Peer
open Regatta.Protocol.V1Ext
open Regatta.Server.Features.Releases.Judging
open Regatta.Server.Features.Releases.Readers

let private bytes (text: string) = ByteString.CopyFromUtf8 text
let private at (seconds: int) = TimeSpan.FromSeconds(float seconds)

/// Release 2 has reached this ring. Every ring bakes for a minute.
let private baking (ring: string) =
    let plan = ReleasePlan()
    plan.Rings.AddRange [ for name in [ "canary"; "europe"; "world" ] -> RingPlan(Name = name, BakeMs = 60_000UL) ]
    plan.Rings[0].Sites.Add "lab"
    plan.Rings[1].Sites.Add "eu-*"
    let decision = Decision(Table = "t", Plan = plan, Phase = ReleasePhase.Baking, Stable = 1L, Release = 2L, Ring = ring)
    decision.Releases.Add(Release(Id = 2L))
    let current = plan.Rings |> Seq.findIndex (fun planned -> planned.Name = ring)

    for index, planned in Seq.indexed plan.Rings do
        decision.Rings.Add(RingTarget(Name = planned.Name, Release = (if index <= current then 2L else 1L)))

    decision

/// Unless the feedback has its own proof, one reader has lived with the release.
let private report (name: string) (ring: string) (release: int64) (feedback: TableFeedback) =
    let site = SiteReport(Name = name, AgeMs = 0UL)
    feedback.Served <- ServedRelease(Table = "t", Source = $"t@{ring}", Release = release)
    if isNull feedback.Proof then feedback.Proof <- ProofCounts(Baking = 1u, Baked = 1u)
    site.Feedback.Add feedback
    site

let private withRejection (feedback: TableFeedback) (application: string) (reason: string) =
    feedback.Rejections.Add(Rejection(Application = application, Reason = reason))
    feedback

let private rejected () = withRejection (TableFeedback()) "shop" "no"
let private lab = report "lab" "canary" 2L
let private healthy = lab (TableFeedback())
let private rejecting = lab (rejected ())
let private aged (seconds: int) (site: SiteReport) = SiteReport(site, AgeMs = uint64 seconds * 1000UL)

let private europe (updatedCount: int) =
    [ for n in 1..10 -> report $"eu-{n}" "europe" (if n <= updatedCount then 2L else 1L) (TableFeedback()) ]

/// Of ten readers, some are gone, and some have not lived with the release for the bake time yet.
let private tenReaders (goneCount: uint32) (youngCount: uint32) =
    let feedback = TableFeedback()
    feedback.Groups.Add(ReaderGroup(Before = 10u, Gone = goneCount, Present = 10u - goneCount, Survived = 10u - goneCount - youngCount))
    feedback

let private assess (decision: Decision) (sites: SiteReport list) (checks: DatedEvidence list) (now: int) =
    ReleaseVerdictRules.Assess(decision, Array.ofList sites, Array.ofList checks, at now, DateTimeOffset.UnixEpoch + at now, fun _ -> true)

let private verdicts =
    let pass, fail, unknown = ReleaseVerdict.Pass, ReleaseVerdict.Fail, ReleaseVerdict.Unknown

    [ "a site that never reported", "canary", [], unknown
      "a silent site", "canary", [ aged 11 healthy ], unknown
      "a site that serves another ring's table", "canary", [ report "lab" "world" 2L (TableFeedback()) ], unknown
      "a pattern that matches no site", "europe", [ healthy ], unknown
      "a last ring without sites", "world", healthy :: europe 10, pass
      "8 of 10 sites", "europe", healthy :: europe 8, unknown
      "9 of 10 sites", "europe", healthy :: europe 9, pass
      "an earlier ring that is now silent", "europe", aged 11 healthy :: europe 10, unknown
      "a rejection in an earlier ring", "europe", rejecting :: europe 10, fail
      "a rejection from a site that is now silent", "canary", [ aged 11 rejecting ], fail
      "a rejection of another release", "canary", [ report "lab" "canary" 1L (rejected ()) ], unknown
      "2 of 10 watchers lost", "canary", [ lab (tenReaders 2u 0u) ], pass
      "3 of 10 watchers lost", "canary", [ lab (tenReaders 3u 0u) ], fail
      "3 of 10 watchers lost in an earlier ring", "europe", lab (tenReaders 3u 0u) :: europe 10, unknown ]
    |> List.map (fun (name, ring, sites, expected) ->
        testCase $"the verdict on {name} is {expected}" (fun () ->
            Expect.equal (assess (baking ring) sites [] 0).Verdict expected "verdict"))

let private rollback =
    testCase "a failing check aborts a release, but does not delay a rollback" (fun () ->
        for target, expected in [ 0L, ReleaseVerdict.Fail; 1L, ReleaseVerdict.Pass ] do
            let decision = baking "canary"
            decision.Plan.Checks.Add(ReleaseCheck())
            decision.Releases[0].RollbackTo <- target
            let failing = DatedEvidence(Evidence(Ring = "canary", Verdict = ReleaseVerdict.Fail), at 0)
            Expect.equal (assess decision [ healthy ] [ failing ] 0).Verdict expected "verdict")

/// Each case changes the decision, and names a part of the assessment: "VERDICT RING VERDICT: DETAIL. RING VERDICT: DETAIL. ..."
let private evidence =
    let limits thresholds (decision: Decision) = decision.Plan.Thresholds <- thresholds
    let rollingBack (decision: Decision) = decision.Releases[0].RollbackTo <- 1L
    let checking (decision: Decision) = decision.Plan.Checks.Add(ReleaseCheck())
    let after sites (decision: Decision) = decision.Kept <- (assess decision sites [] 0).EvidenceToStore
    let silentLab (decision: Decision) = decision.Kept.SilentSites.Add "lab"
    let suspect (decision: Decision) = decision.Kept.Suspects.Add(bytes "k")
    let excused (decision: Decision) = decision.Kept.Readers.Add(ExpectedReaders(Ring = "canary", Excused = 3u))
    let started ms (decision: Decision) = decision.Releases[0].StartedMs <- ms
    let waived = limits (ReleaseThresholds(MinReaders = 0u))
    let silent name = SiteReport(Name = name, AgeMs = 20_000UL)
    let denied = lab (TableFeedback(Denied = Rejection(Application = "cart", Reason = "bad")))
    let proof counts = [ lab (TableFeedback(Proof = counts)) ]
    let eu name feedback = report name "europe" 2L feedback
    let world name feedback = [ healthy; eu "eu-1" (TableFeedback()); report name "world" 2L feedback ]

    // A second group without trouble must not hide the first.
    let group (readers: ReaderGroup) =
        let feedback = TableFeedback()
        feedback.Groups.AddRange [ readers; ReaderGroup(Id = 1u) ]
        [ lab feedback ]

    let inCanary =
        [ "a healthy site", ignore, [ healthy ], "Pass canary Pass: 1 of 1 sites have the release. canary Pass: 0 accepted, 0 rejected."
          "a site that fell silent", ignore, [ silent "lab" ], "Unknown: 0 of 1 sites have the release; missing: lab (silent)."
          "no site, where 0 % suffice", limits (ReleaseThresholds(MinSitesPercent = 0u)), [], "Unknown: 0 of 1 sites"
          "a site that was silent before", silentLab, [], "Unknown: the ring needs at least one site; silent before the start: lab."
          "a site that got the release and is silent again", silentLab, [ aged 11 healthy ], "missing: lab (silent)."
          "a rejection that the site forgot", after [ rejecting ], [ healthy ], "Fail: 0 accepted, 1 rejected (shop: no)."
          "a tolerated rejection", limits (ReleaseThresholds(MaxRejections = 1u)), [ rejecting ], "Pass: 0 accepted, 1 rejected"
          "a denied rejection", after [ denied ], [ healthy ], "Unknown: 0 accepted, 0 rejected; an application tried to reject"
          "a rejected rollback", rollingBack, [ rejecting ], "Unknown, held canary Unknown: 0 accepted, 1 rejected"
          "a check without an answer", checking, [ healthy ], "0 reading changed keys. canary Unknown: the checks have not answered"
          "a partial report", ignore, [ lab (TableFeedback(IsPartial = true)) ], "Pass, pending: waiting for a node"
          "a failed change without its readers", suspect, [ healthy ], "Unknown: a change to one of these keys has failed before"
          "readers that the site forgot", after [ lab (tenReaders 0u 0u) ], [ healthy ], "10 of 10 readers of a changed key are missing."
          "excused readers", excused, [ lab (tenReaders 3u 0u) ], "Pass: 7 reading changed keys."
          "a strict plan", limits (ReleaseThresholds(MaxLostWatchersPercent = 0u)), [ lab (tenReaders 1u 0u) ], "Fail: 1 of 10 readers"
          "one lost group of two", ignore, group (ReaderGroup(Before = 1u, Gone = 1u)), "Fail: 1 of 1 readers"
          "one reader that left early", ignore, group (ReaderGroup(LeftEarly = 1u)), "Pass: 0 reading"
          "two readers that left early", ignore, group (ReaderGroup(LeftEarly = 2u)), "are missing; new readers keep leaving"
          "awaited readers", ignore, group (ReaderGroup(Awaited = 2u, LeftEarly = 1u)), "for 2 of 2 readers of a changed key."
          "waived proof", waived, [ lab (tenReaders 0u 3u) ], "Pass: 10 reading changed keys. canary Pass: none: the plan waives it"
          "enough proof", ignore, [ healthy ], "Pass: readers that have lived with the change: 1, 1 needed."
          "young proof",
          ignore,
          proof (ProofCounts(Baking = 1u)),
          "Pass, pending: readers that have the change, but not yet for the bake time: 1, 1 needed."
          "a missing answer", ignore, proof (ProofCounts(Unanswered = 1u)), "pending: waiting for applications; 1 yet to answer."
          "a reader without rights", ignore, proof (ProofCounts(Unauthorized = 1u)), "0, 1 needed; 1 not counted for lack of" ]

    let inEurope =
        [ "a ring without sites", ignore, [ healthy ], "Unknown europe Unknown: no known site belongs to the ring"
          "a lower share of sites", limits (ReleaseThresholds(MinSitesPercent = 80u)), europe 8, "Pass: 8 of 10 sites"
          "a site without the release", ignore, europe 9, "missing: eu-10."
          "a silence from before the start", started -19_999L, silent "eu-0" :: europe 10, "release; silent before the start: eu-0."
          "a silence since the start", started -20_000L, silent "eu-0" :: europe 10, "10 of 11 sites"
          "the readers of a silent site", ignore, [ aged 11 (eu "eu-1" (tenReaders 0u 0u)) ], "europe Pass: 0 reading"
          "readers at two sites", after [ eu "eu-1" (tenReaders 0u 0u) ], [ eu "eu-2" (tenReaders 0u 0u) ], "Unknown: 10 of 20 readers"
          "a failed change after the first ring", suspect, healthy :: europe 10, "Pass europe"
          "a rollback that an earlier ring rejects", rollingBack, [ rejecting ], "Pass europe" ]

    let inWorld =
        [ "a last ring without sites", ignore, [], "world Pass: there is no site to wait for."
          "readers that move within the last ring",
          after (world "a" (tenReaders 0u 0u)),
          world "b" (tenReaders 0u 3u),
          "world Pass: 10 reading"
          "a rollback that the last ring rejects", rollingBack, world "a" (rejected ()), "Pass world Unknown" ]

    let suffixIf text applies = if applies then $", %s{text}" else ""

    [ for ring, cases in [ "canary", inCanary; "europe", inEurope; "world", inWorld ] do
          for name, change, sites, expected in cases ->
              testCase $"the evidence explains the verdict on {name}" (fun () ->
                  let decision = Decision(baking ring, Kept = KeptEvidence(Release = 2L))
                  change decision
                  let found = assess decision sites [] 0

                  let parts =
                      [ for item in found.Evidence -> $""" {item.Ring} {item.Verdict}{suffixIf "pending" item.IsPending}: {item.Detail}.""" ]

                  Expect.stringContains
                      (string found.Verdict + suffixIf "held" found.IsHeld + String.concat "" parts)
                      expected
                      "assessment") ]

let private oldest =
    testCase "a ring's evidence is as old as its oldest report" (fun () ->
        Expect.equal (assess (baking "europe") (healthy :: List.mapi aged (europe 10)) [] 60).OldestEvidenceAt (at 51) "proven until")

let private reasons =
    testCase "the reason of a judgement is a failure, else unknown evidence, else pending evidence" (fun () ->
        let judgement = Judgement()

        for verdict, isPending, expected in
            [ ReleaseVerdict.Pass, false, ""
              ReleaseVerdict.Pass, true, "ring 'r': Pass"
              ReleaseVerdict.Unknown, false, "ring 'r': Unknown"
              ReleaseVerdict.Fail, false, "ring 'r' failed: Fail" ] do
            judgement.Evidence.Add(Evidence(Ring = "r", Verdict = verdict, IsPending = isPending, Detail = string verdict))
            Expect.equal (BakeTimer.ReasonOf judgement) expected "reason")

/// Judges one report at a time, and commits the judgement as the controller does.
type private Controller(decision: Decision) =
    let mutable last: BakeTimer | null = null

    member _.ExpectStep(site: SiteReport, now: int, expected: BakeAction) =
        let found = assess decision [ site ] [] now
        let bake = BakeTimer.Next(last, decision, found, at now, DateTimeOffset.UnixEpoch + at now)

        if bake.NextAction <> BakeAction.None then
            decision.Judgement <- bake.Judgement
            decision.Kept <- bake.EvidenceToStore

        last <- bake
        Expect.equal bake.NextAction expected $"the step at {now} s"

/// The canary has passed since time 0.
let private bake name (body: Decision -> Controller -> unit) =
    testCase name (fun () ->
        let decision = baking "canary"
        let controller = Controller decision
        controller.ExpectStep(healthy, 0, BakeAction.RecordVerdict)
        body decision controller)

let private restartsAt (start: int) (controller: Controller) =
    controller.ExpectStep(healthy, start, BakeAction.RecordVerdict)
    controller.ExpectStep(healthy, start + 59, BakeAction.None)
    controller.ExpectStep(healthy, start + 60, BakeAction.Pass)

let private bakes =
    [ bake "a ring passes only by a report that was made after its bake time" (fun _ controller ->
          controller.ExpectStep(aged 2 healthy, 61, BakeAction.None)
          controller.ExpectStep(aged 2 healthy, 62, BakeAction.Pass))
      bake "an unknown verdict restarts the bake" (fun _ controller ->
          controller.ExpectStep(aged 11 healthy, 30, BakeAction.RecordVerdict)
          restartsAt 40 controller)
      bake "a new controller restarts the bake" (fun decision _ -> restartsAt 70 (Controller decision))
      bake "a resume restarts the bake, even if the controller missed the pause" (fun decision controller ->
          decision.Judgement <- null
          restartsAt 70 controller)
      bake "a paused release does not pass, but a failure aborts it" (fun decision controller ->
          decision.Phase <- ReleasePhase.Paused
          controller.ExpectStep(healthy, 70, BakeAction.None)
          controller.ExpectStep(rejecting, 71, BakeAction.Abort))
      bake "a ring that awaits approval passes only once it is approved" (fun decision controller ->
          decision.Phase <- ReleasePhase.AwaitingApproval
          controller.ExpectStep(healthy, 70, BakeAction.RecordVerdict)
          decision.IsApproved <- true
          controller.ExpectStep(healthy, 71, BakeAction.Pass))
      bake "readers that came late, or a node that did not answer, delay the pass without a restart" (fun _ controller ->
          controller.ExpectStep(lab (tenReaders 0u 3u), 60, BakeAction.RecordVerdict)
          controller.ExpectStep(lab (TableFeedback(tenReaders 3u 0u, IsPartial = true)), 61, BakeAction.None)
          controller.ExpectStep(lab (tenReaders 0u 0u), 62, BakeAction.Pass))
      bake "a change of detail is committed at most every five seconds" (fun _ controller ->
          controller.ExpectStep(lab (TableFeedback(Accepted = 1u)), 4, BakeAction.None)
          controller.ExpectStep(lab (TableFeedback(Accepted = 1u)), 5, BakeAction.RecordVerdict)) ]

let private span (start: string, stop: string) = KeySpan(bytes start, bytes stop)

/// What a node reports after its clients have followed two scripts: one before the release arrives at time 0, and one after it.
/// A step has a verb, a connection and a time. The connection * is a new one every time, and x reads only unchanged keys.
///   + opens a watch      ~ opens one for later changes only      - closes it      ! has the server end it
///   ( begins a long poll      ) ends it      / abandons it      R brings the next release
///   ? reads      Y accepts      N rejects      U accepts without the right to reject
let private play (plan: ReleasePlan) (before: string) (after: string) (now: int) =
    let tally, answers, feedback = ReaderLivenessTracker(), ReleaseAckTracker(), TableFeedback()
    let waiting = Collections.Generic.Stack<ReaderId>()

    let take (step: string) =
        let address, time = $"host:{if step[1] = '*' then step else string step[1]}", at (int (step.Substring 2))
        let reader = ReaderId(address, "", span (if step[1] = 'x' then "x", "y" else "k", "l"), false)
        tally.Prune time

        match step[0] with
        | '+' -> tally.OnWatchOpened(reader, true, time)
        | '~' -> tally.OnWatchOpened(reader, false, time)
        | '-' -> tally.OnWatchClosed(reader, WatchCloseReason.Abandoned, time)
        | '!' -> tally.OnWatchClosed(reader, WatchCloseReason.ByServer, time)
        | '(' -> waiting.Push(tally.OnLongPollOpened(reader, time, CancellationToken.None))
        | ')' -> tally.OnWatchClosed(waiting.Pop(), WatchCloseReason.Completed, time)
        | '/' -> tally.OnWatchClosed(waiting.Pop(), WatchCloseReason.Abandoned, time)
        | 'R' -> tally.BeginRelease time
        | '?' -> tally.RecordRead(reader, tally.IsReleaseInProgress, time, CancellationToken.None)
        | 'N' -> answers.TryRecord(ReleaseAck("shop", "no", address, true), false) |> ignore
        | verb -> answers.TryRecord(ReleaseAck("shop", null, address, (verb = 'Y')), false) |> ignore

    before.Split(' ', StringSplitOptions.RemoveEmptyEntries) |> Array.iter take
    tally.BeginRelease(at 0)
    answers.BeginRelease()
    tally.IsReleaseInProgress <- true
    after.Split(' ', StringSplitOptions.RemoveEmptyEntries) |> Array.iter take
    tally.Prune(at now)
    answers.WriteTo feedback
    tally.WriteTo(feedback, ReleaseScope([| bytes "k" |], [| bytes "k" |], plan, plan.Rings[0]), answers, at now)
    feedback

/// The bake time is 60 s, and a watcher may be away for 15 s. The release is judged at 100 s.
let private readers =
    let proves, delays, lacks, holds, fails = "proves", "delays", "is no proof for", "holds", "fails"
    let polls (connection: char) (first: int) (last: int) = String.concat " " [ for time in first..10..last -> $"?{connection}{time}" ]

    [ "a watcher that stays", "+a0", "", proves
      "a watcher that crashes", "+a0", "-a1", fails
      "a watcher that leaves after the bake time", "+a0", "-a60", holds
      "a watcher that has left beforehand", "+a-9 -a0", "", lacks
      "a watcher that closes one of two watches", "+a0", "+a1 -a2", proves
      "a watcher that the server has ended", "+a0", "!a1", holds
      "a watcher that keeps reopening its watch on one connection", "+a0", "-a1 +a2 -a30 +a31 -a98 +a99", proves
      "a watcher that restarts and stays", "+a0", "-a1 +b3", proves
      "a watcher whose replacement has just left", "+a0", "-a1 +b50 -b90", holds
      "a watcher in a fast crash loop", "+a0", "-a1 +b90 -b93 +c94 -c97 +d98", fails
      "a watcher in a slow crash loop", "+a0", "-a30 +b31 -b60 +c61", fails
      "a watcher that stays while others come and go", "+a0", "+b1 -b50 +c60 -c61", proves
      "a watcher of other keys", "+x0", "", lacks
      "a watcher that stays while one of other keys crashes", "+a0 +x0", "-x1", proves
      "a late watcher that has had the value for the bake time", "", "+a40", proves
      "a late watcher that has had the value for less", "", "+a41", delays
      "a late watcher that never got the value", "", "~a1", lacks
      "a late watcher that then reads the value", "", "~a1 ?a2", proves
      "a watcher that restarts without the value", "+a0", "-a1 ~b3", holds
      "a poller on one connection", polls 'a' -25 -5, polls 'a' 5 95, proves
      "a poller on one connection that stops", polls 'a' -25 -5, "?a5", holds
      "a late poller on one connection", "", polls 'a' 5 95, proves
      "a poller on new connections", polls '*' -25 -5, polls '*' 5 95, proves
      "a poller on new connections that stops", polls '*' -25 -5, "?*5", holds
      "a late poller on new connections, which may be a crash loop,", "", polls '*' 5 95, lacks
      "a slow poller that has not read the value yet", "?b-250 ?b-130 ?b-10 +a0", "", delays
      "a person who looks now and then", "?a-50 ?a-5", "?a5 ?a30 ?a99", lacks
      "a long poller that keeps waiting", "(*0", ")*0 (*1 )*50 (*51", proves
      "a long poller that does not return", "(*0", ")*0", holds
      "a long poller that only reads after every crash", "(*0", ")*0 " + polls '*' 9 99, holds
      "a long poller that rests between its waits", "(*-30 )*-20 (*-15 )*-2", "(*3 )*50 (*55 )*96", proves
      "a long poller on one connection", "(a0", ")a0 (a1 )a50 (a51", proves
      "a long poller that keeps crashing in a wait", "(*0", ")*0 (*1 /*40 (*40 /*80 (*80", delays
      "a long poller that keeps crashing between waits", "(a-1 )a0 (a0", ")a40 (b40 )b41 (b41 )b80 (c80 )c81 (c81", delays
      "a crash loop that began with the previous release", "", polls '*' 5 25 + " R*30 " + polls '*' 35 95, lacks
      "an application that has not answered, next to five watchers,", "+a0 Ya0 +b0 +c0 +d0 +e0 +f0", "", delays
      "an application that accepts", "+a0 Ya0", "Ya1", proves
      "an application that rejects", "+a0 Ya0", "Na1", fails
      "an application that has not answered", "+a0 Ya0", "", lacks
      "an application that has not answered, next to a watcher,", "+a0 Ya0 +b0", "", delays
      "an application that may not reject", "+a0 Ua0", "Ua1", lacks ]
    |> List.map (fun (name, before, after, expected) ->
        testCase $"{name} {expected} a release" (fun () ->
            let decision = baking "canary"
            let feedback = play decision.Plan before after 100
            let found = assess decision [ lab feedback ] [] 100

            let effect =
                match found.Verdict with
                | ReleaseVerdict.Fail -> fails
                | ReleaseVerdict.Pass -> if found.OldestEvidenceAt = ReleaseVerdictRules.NotObserved then delays else proves
                | _ -> if found.IsHeld then holds else lacks

            Expect.equal effect expected (string feedback)))

let private unrelated =
    testCase "a rejection by a watcher of other keys is ignored only if it was failing before" (fun () ->
        for wasFailing, release in [ true, 0L; false, 2L ] do
            let node, rejection = TableFeedbackTracker "lab", ReleaseAck("shop", "no", "host:1", true)
            node.Liveness.OnWatchOpened(ReaderId("host:1", "shop", span ("x", "y"), false), true, at 0)
            if wasFailing then node.RecordAck(1L, rejection) |> ignore
            node.SetServedRelease(baking "canary", "t@canary", RingState(Release = Release(Id = 2L)), at 0)
            node.SetChanges [ ValueChange(Key = bytes "k") ]
            Expect.equal (node.RecordAck(2L, rejection).Release) release "the release that it counts for")

let private overridden =
    testCase "readers of a key that a hotfix overrides owe no answer and give no proof" (fun () ->
        let node, ring = TableFeedbackTracker "lab", RingState(Release = Release(Id = 2L))
        node.Liveness.OnWatchOpened(ReaderId("host:1", "shop", span ("k", "l"), false), true, at 0)
        node.Liveness.OnWatchOpened(ReaderId("host:2", "", span ("k", "l"), false), true, at 0)

        for hotfix, expected in [ 1L, (1u, 1u, 1u); 3L, (0u, 0u, 2u) ] do
            ring.Hotfixes.Add(Hotfix(Id = hotfix, Key = bytes "k"))
            node.SetServedRelease(baking "canary", "t@canary", ring, at 0)
            if node.ReleaseToLoad.HasValue then node.SetChanges [ ValueChange(Key = bytes "k") ]
            let report = nonNull (node.CreateReport(at 100))
            Expect.equal (report.Proof.Unanswered, report.Proof.Baked, report.Groups[0].Survived) expected $"after hotfix {hotfix}")

let private covers =
    let disjoint = [ for letter in 'a' .. 'o' -> $"{letter}1", $"{letter}2" ]
    let long = String('k', 63)

    [ "nothing is empty", [], []
      "separate ranges keeps them apart", [ "c", "d"; "a", "b"; "c", "d" ], [ "a", "b"; "c", "d" ]
      "overlapping and nested ranges joins them", [ "a", "d"; "b", "c"; "c", "e" ], [ "a", "e" ]
      "a range without an end has no end", [ "a", "c"; "b", ""; "x", "y" ], [ "a", "" ]
      "long keys is their prefix", [ long + "a1", long + "a2" ], [ long + "a", long + "b" ]
      "17 ranges joins the most similar ones", [ "/1", "/2"; "/3", "/4" ] @ disjoint, ("/1", "/4") :: disjoint ]
    |> List.map (fun (name, ranges, expected) ->
        testCase $"the cover of {name}" (fun () ->
            let cover = KeySpan.CoveringRanges(List.map span ranges)
            Expect.equal [ for range in cover -> range.Start.ToStringUtf8(), range.End.ToStringUtf8() ] expected "ranges"))

let private applications =
    testCase "a flood of acceptances is bounded, and neither hides nor withdraws a rejection" (fun () ->
        let tally, feedback = ReleaseAckTracker(), TableFeedback()
        let add (request: AcknowledgeRequest) = tally.TryRecord(ReleaseAck.FromRequest(request, "host:1", true), false) |> ignore

        for n in 1..20_000 do
            add (AcknowledgeRequest(Application = string n))

        add (AcknowledgeRequest(Application = "1", Rejected = true, Reason = "two\nlines"))
        add (AcknowledgeRequest(Application = "1"))
        tally.WriteTo feedback
        Expect.equal feedback (withRejection (TableFeedback(Accepted = 9_999u)) "1" "two lines") "feedback")

let tests =
    testList
        "verdicts"
        (verdicts @ evidence @ bakes @ readers @ covers @ [ rollback; oldest; reasons; applications; unrelated; overridden ])
