module internal Regatta.Server.Tests.ReleaseTimelineTests

open Expecto
open Regatta.Protocol
open Regatta.Server.Features.Releases.Steps

/// Steps are separated by commas. Each is a kind, and a ring if it has one. `Started` begins a new release.
let private timelineOf (steps: string) =
    let decision = Peer.Decision(Plan = V1Ext.ReleasePlan())
    decision.Plan.Rings.AddRange [ for name in [ "canary"; "europe"; "world" ] -> V1Ext.RingPlan(Name = name) ]
    let mutable release = 0L

    for step in steps.Split ", " do
        let words = step.Split ' '
        let kind = System.Enum.Parse<V1Ext.ReleaseEvent.Types.Kind> words[0]
        if words[0] = "Started" then release <- release + 1L
        let ring = defaultArg (Array.tryItem 1 words) ""
        WebhookQueue.Append(decision, V1Ext.ReleaseEvent(Kind = kind, Ring = ring, Release = release))

    let stored = decision.Clone()
    let timeline = [ for entry in ReleaseTimeline.GetEvents decision -> $"{entry.Kind} {entry.Ring}".Trim() ]
    Expect.equal decision stored "the stored log"
    String.concat ", " timeline

let private lists name stored expected = testCase name (fun () -> Expect.equal (timelineOf stored) expected "the timeline")
let private keeps name stored = lists name stored stored

let tests =
    testList
        "The release timeline"
        [ lists
              "lists a pass once, and an approval under the ring that it opens"
              "Passed canary, Approved canary, Passed canary, Passed europe"
              "Passed canary, Approved europe, Passed europe"
          lists "does not repeat a promotion as a pass" "Promoted europe, Approved europe, Passed europe" "Promoted europe, Approved world"
          lists "lists an approval before the first ring under that ring" "Started, Approved" "Started, Approved canary"
          lists "lists a hotfix under no ring" "Started canary, Hotfixed canary, Lifted canary" "Started canary, Hotfixed, Lifted"
          testCase "lists the keys of a hotfix up to 1 KiB, and counts the others" (fun () ->
              let decision = Peer.Decision(Plan = V1Ext.ReleasePlan())
              let keys = [| for letter in "abc" -> Google.Protobuf.ByteString.CopyFromUtf8(System.String(letter, 512)) |]
              WebhookQueue.Append(decision, V1Ext.ReleaseEvent(Kind = V1Ext.ReleaseEvent.Types.Kind.Hotfixed))
              HotfixEventKeys.Record(decision, keys)
              let listed = Seq.exactlyOne (ReleaseTimeline.GetEvents decision)
              Expect.equal (Array.ofSeq listed.Keys, listed.MoreKeys) (keys[..1], 1u) "the keys"
              Expect.isEmpty decision.Log[0].Keys "the stored event, which an older node would not redact")
          keeps "keeps a person's promotion of a ring that has passed" "Passed canary, Promoted canary"
          keeps "keeps the pass of the next release" "Started canary, Passed canary, Aborted canary, Started canary, Passed canary"
          keeps "keeps the pass of a second bake" "Passed canary, Paused canary, Passed canary, Interrupted, Passed canary"
          lists
              "does not take the ring of an earlier approval from a later plan"
              "Started canary, Approved canary, Passed canary, Passed asia, Completed, Planned"
              "Started canary, Approved asia, Passed canary, Passed asia, Completed, Planned"
          lists
              "names no ring if the release never entered it and the plan was replaced"
              "Started canary, Approved canary, Aborted canary, Planned, Started lab"
              "Started canary, Approved, Aborted canary, Planned, Started lab" ]
