/// Compares the transition system of the readers of a staged table with its TLA+ specification.
module Regatta.Spec.Tests.RingReadersTests

open Expecto
open Regatta.Spec
open Regatta.Spec.RingReaders
open Regatta.Spec.Tests.Models

let private faults =
    Map
        [ "ends-a-batch-anywhere", EndsABatchAnywhere
          "installs-an-old-snapshot", InstallsAnOldSnapshot
          "promises-to-recall-what-was-sent", PromisesToRecallWhatWasSent
          "watches-ignore-compaction", WatchesIgnoreCompaction
          "watches-from-another-ring", WatchesFromAnotherRing
          "numbers-rings-one-apart", NumbersRingsOneApart
          "breaks-at-any-revision", BreaksAtAnyRevision
          "treats-a-break-as-a-retraction", TreatsABreakAsARetraction ]

let private explore model fault isRuleChecked =
    let bounds =
        { MaxWrites = number model "MaxWrites"
          HasPromotion = flag model "HasPromotion"
          HasSite = flag model "HasSite"
          HasClient = flag model "HasClient" }

    let fault = defaultArg fault Nothing
    Explorer.explore (initial fault) (next bounds fault) id (invariants |> List.filter (fst >> isRuleChecked))

let tests = testList "the readers of a staged table" (modelTests (read "RingReaders") faults explore)
