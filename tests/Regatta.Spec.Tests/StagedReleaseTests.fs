/// Compares the transition system of a staged release with its TLA+ specification.
module Regatta.Spec.Tests.StagedReleaseTests

open Expecto
open Regatta.Spec
open Regatta.Spec.StagedRelease
open Regatta.Spec.Tests.Models

let private faults =
    Map
        [ "releases-the-live-draft", ReleasesTheLiveDraft
          "hotfixes-the-newest-release", HotfixesTheNewestRelease
          "bakes-before-the-ring-has-it", BakesBeforeTheRingHasIt
          "aborts-without-a-fence", AbortsWithoutAFence
          "aborts-to-a-saved-copy", AbortsToASavedCopy
          "decides-without-comparing", DecidesWithoutComparing
          "compares-only-marks", ComparesOnlyMarks
          "sends-an-older-decision", SendsAnOlderDecision
          "sends-across-a-break", SendsAcrossABreak
          "takes-marks-from-a-counter", TakesMarksFromACounter
          "ignores-the-aborts-in-rings", IgnoresTheAbortsInRings
          "ignores-the-hotfixes-in-rings", IgnoresTheHotfixesInRings
          "resumes-by-itself", ResumesByItself
          "promises-that-no-abort-is-lost", PromisesThatNoAbortIsLost ]

let private explore model fault isRuleChecked =
    let bounds =
        { RingCount = number model "LastRing"
          MaxReleases = number model "MaxReleases"
          MaxHotfixes = number model "MaxHotfixes"
          HasRollback = flag model "HasRollback"
          HasPromotion = flag model "HasPromotion" }

    let fault = defaultArg fault Nothing
    Explorer.explore (initial bounds) (next bounds fault) id (invariants |> List.filter (fst >> isRuleChecked))

let tests = testList "a staged release" (modelTests (read "StagedRelease") faults explore)
