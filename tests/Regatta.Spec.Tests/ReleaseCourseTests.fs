/// Compares the transition system of the course of a release with its TLA+ specification.
module Regatta.Spec.Tests.ReleaseCourseTests

open Expecto
open Regatta.Spec
open Regatta.Spec.ReleaseCourse
open Regatta.Spec.Tests.Models

let private faults =
    Map
        [ "ignores-an-unknown-earlier-ring", IgnoresAnUnknownEarlierRing
          "passes-a-ring-without-sites", PassesARingWithoutSites
          "forgets-what-failed", ForgetsWhatFailed
          "forgets-what-was-rolled-back", ForgetsWhatWasRolledBack
          "aborts-a-rollback", AbortsARollback
          "returns-to-a-rolled-back-release", ReturnsToARolledBackRelease
          "replaces-by-a-plain-abort", ReplacesByAPlainAbort
          "goes-further-back-each-time", GoesFurtherBackEachTime
          "wants-proof-for-a-rollback", WantsProofForARollback
          "waits-for-a-dead-site", WaitsForADeadSite
          "aborts-when-readers-leave-later", AbortsWhenReadersLeaveLater
          "aborts-at-the-deadline", AbortsAtTheDeadline
          "restarts-the-deadline", RestartsTheDeadline ]

let private explore model fault isRuleChecked =
    let bounds = { LastRing = number model "LastRing"; Deadline = number model "Deadline" }
    let fault = defaultArg fault Nothing
    Explorer.explore (initial bounds) (next bounds fault) id (invariants bounds |> List.filter (fst >> isRuleChecked))

let tests = testList "the course of a release" (modelTests (readAsQuick "ReleaseCourse") faults explore)
